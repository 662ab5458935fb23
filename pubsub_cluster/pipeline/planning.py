"""Puts an input and its rules together as a `Job`.

The rules decide which columns are read, and the columns' types may in turn change what a rule means
(`pipeline.typed`). So the input is planned again if the rewritten rules need other columns. Invalid rules
become rejects in the result, unless the caller asked for a warning or an error, or the result has no place
for them.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from pyspark.sql import DataFrame

from pubsub_cluster.base.user_warnings import SubscriptionWarning, warn
from pubsub_cluster.pipeline.layers import Indexed, Layers, layers_of
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.job import needs_of
from pubsub_cluster.pipeline.matching.shape import Shape
from pubsub_cluster.pipeline.outputs import inputs_of, with_inputs
from pubsub_cluster.pipeline.rules.problems import (
    InvalidRule,
    invalid_rules_error,
    left_out_note,
    reject_rows,
)
from pubsub_cluster.pipeline.typed.layers import typed_rules


class Job(NamedTuple):
    """An input, the rules as they apply to its columns, and the rules that are invalid."""

    events: EventInput
    rules: Layers
    invalid: list[InvalidRule]

    def run(
        self, match: Callable[..., DataFrame], shape: Shape, *, skip_invalid_rules: bool, **options: Any
    ) -> DataFrame:
        """Call `match_input` or the like. Add a reject for each invalid rule, or raise if it has no place."""
        frame, invalid = self.events.feeds[0].frame, self.invalid
        if invalid and skip_invalid_rules:
            warn(left_out_note(invalid), SubscriptionWarning, may_raise=False)
        elif invalid and (options.get("strict") or frame.isStreaming or shape.is_bare):
            raise invalid_rules_error(invalid)
        result = match(self.events, self.rules, shape, **options)
        if skip_invalid_rules or not invalid:
            return result
        rejected = reject_rows(invalid, result.schema, self.events.needs.keep.values(), frame.sparkSession)
        return with_inputs(result.unionByName(rejected), inputs_of(result))


def plan_job(rules: Indexed, read: Callable[[Layers], EventInput]) -> Job:
    """Bind rules to the types of an input. `read` returns the input with the columns that some rules need."""
    events = read(stored := layers_of(rules))
    # Only a job that publishes reads everything. The cluster matches again, and knows no columns.
    types = events.types
    is_untyped = events.needs.everything or (not types.types and types.zone == "UTC")
    typed, invalid = typed_rules(stored, None if is_untyped else types, events.feeds[0].frame.sparkSession)
    if needs_of(typed, None, keyed=events.needs.keyed, clock=events.needs.clock).names != events.needs.names:
        events = read(typed)
    return Job(events, typed, invalid)
