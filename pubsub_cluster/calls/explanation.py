"""Defines the result of `explain`, which says why a subscription matches an event or does not.

An index only finds matches, so an explanation evaluates every node of the expression instead. It also covers
the reasons outside the expression, such as a pause or a validity window. `Engine` and the clients return the
same type.
"""

from dataclasses import dataclass, field

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.queue_outcomes import QueueOutcomes
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.reference.explain import (
    Explained,
    atom_line,
    explain,
    missed_predicates,
    tree_lines,
)
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Payload, check_payload, decode_payload
from pubsub_cluster.protocol.batch.decode import exact_values


@dataclass(frozen=True, slots=True)
class Explanation:
    """Why a subscription matches an event, or does not; `str` gives it as an indented tree.

    Attributes
    ----------
    id : str
    in_window : bool
        Whether the subscription is within its validity window.
    tree : Explained
        The truth of every node of the expression.
    enabled : bool
        False while the subscription is paused.
    queues : QueueOutcomes or None
        What each queue would do with the event, by its name. None if there is no queue that the caller may
        read, and from an `Engine`.
    """

    id: str
    in_window: bool
    tree: Explained
    enabled: bool = True
    queues: QueueOutcomes | None = field(default=None, compare=False)

    @property
    def matches(self) -> bool:
        """Whether the event's matches include this id."""
        return self.enabled and self.in_window and self.tree.holds

    @property
    def missed(self) -> list[str]:
        """A smallest set of predicates that keep the expression from holding, with the event's values."""
        return [atom_line(node) for node in missed_predicates(self.tree)]

    def __bool__(self) -> bool:
        return self.matches

    def __str__(self) -> str:
        outcome = "matches" if self.matches else "does not match"
        window = "" if self.in_window else " (outside its validity window)"
        paused = "" if self.enabled else " (paused)"
        queues = [] if self.queues is None else self.queues.lines()
        return "\n".join([f"{self.id} {outcome}{paused}{window}", *tree_lines(self.tree), *queues])


def explain_event(expression: Expression, payload: Payload, schema: Schema, limits: Limits) -> Explained:
    """Evaluate each node of an expression on the only event of a payload; raises the event's error."""
    header, buffers, _ = payload
    check_payload(header, buffers, limits)
    raw = decode_payload(header, buffers, schema, limits)
    if raw.refused:
        raise raw.refused.pop(0)
    (values,) = exact_values(header, buffers, [0], schema, limits)
    return explain(expression, values, schema)
