"""The options of a batch job that say when its events count: `at_us`, and the settings of a backtest.

A command checks them before it looks for Spark, so this module imports pyspark only to run a job.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from datetime import datetime
from numbers import Integral
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from pubsub_cluster.alerts.attributes import name_of, path_of
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.user_warnings import PubSubWarning, muted, warn
from pubsub_cluster.language.lint.rules import EXPIRED
from pubsub_cluster.language.syntax.mistakes import MISREAD_EPOCH_US
from pubsub_cluster.language.timestamps import datetime_us, parse_timestamp
from pubsub_cluster.pipeline.keyed.settings import backtest_settings, durations_of
from pubsub_cluster.pipeline.matching.column_types import UNTYPED, ColumnTypes, Family, time_zone
from pubsub_cluster.protocol.queues import QueueSettings

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from pubsub_cluster.pipeline.layers import Layers
    from pubsub_cluster.pipeline.matching.event_clock import EventClock
    from pubsub_cluster.pipeline.matching.kept import Keep
    from pubsub_cluster.pipeline.matching.needs import Needs
    from pubsub_cluster.pipeline.matching.shape import Shape
    from pubsub_cluster.pipeline.planning import Job
    from pubsub_cluster.pipeline.rules import RuleSource
    from pubsub_cluster.storage.layout_folder import LayoutGeneration

At: TypeAlias = int | datetime | str | None
_NARROW_NUMBERS = ("byte", "short", "integer", "float")


class Timing(NamedTuple):
    """`at` is a time, an attribute, or None for the default. Only a backtest has `settings`."""

    at: int | str | None
    settings: QueueSettings | None

    @classmethod
    def of(cls, at_us: At, **alerts: Any) -> Timing:
        """Read the options of a call; raises `CallerError`."""
        at, settings = read_at(at_us), backtest_settings(**alerts)
        if settings is None:
            return cls(at, None)
        if isinstance(at, str) and at != settings.order_by:
            raise CallerError(
                "a backtest has one clock, so `at_us` (--at) cannot name another column than `order_by`",
                seen=at,
                remedy="Leave it out, or give a fixed time.",
            )
        return cls(at, settings)

    def open_rules(
        self, rules: RuleSource, spark: SparkSession, ids: bool | None, owners: bool, is_table: bool
    ) -> LayoutGeneration:
        """Do `open_rules`. That a rule has expired by now is news only to a job for the present."""
        from pubsub_cluster.pipeline.building.fragments import BARE_WORD
        from pubsub_cluster.pipeline.rules import check_rule_columns, open_rules

        check_rule_columns(rules, spark, ids, owners)
        is_now = self.at is None and self.settings is None
        with muted(*[EXPIRED.code] * (not is_now), *[BARE_WORD] * is_table):
            return open_rules(rules, spark)

    def needs(self, rules: Layers, event_id: str | None, drop: Collection[str], keep: Keep) -> Needs:
        """Return what to read of each event."""
        from pubsub_cluster.pipeline.matching.job import needs_of

        clock = self.at if isinstance(self.at, str) else None
        needs = needs_of(rules, event_id, drop, keep=keep, keyed=self.settings, clock=clock)
        needs.is_backtest = self.settings is not None
        return needs

    def run(
        self, job: Job, shape: Shape, match: Callable[..., DataFrame] | None = None, **options: Any
    ) -> DataFrame:
        """Do `Job.run` for an input that has these `needs`. Without a key, `match` replaces `match_input`."""
        from pubsub_cluster.pipeline.keyed.backtest import backtest
        from pubsub_cluster.pipeline.layers import UNUSED_CLEAR_WHEN
        from pubsub_cluster.pipeline.matching.job import match_input
        from pubsub_cluster.pipeline.matching.shape import opens_envelopes

        events = job.events
        events.needs.check_keys(events.columns)
        shape = shape._replace(entries=opens_envelopes(events, options["envelope"]))
        if self.settings is None:
            if job.rules.has_conditions:
                warn(UNUSED_CLEAR_WHEN, PubSubWarning, may_raise=False)
            return job.run(match or match_input, shape, at_us=self.clock(events.types, job.rules), **options)
        if events.feeds[0].frame.isStreaming:
            raise CallerError(
                "a backtest needs all events of a key at once, and this DataFrame is a stream",
                remedy="Use `match_stream`, which takes the same settings.",
            )
        shape = (
            shape._replace(is_keyed=True)
            if shape.is_bare
            else shape._replace(is_keyed=True, ids=True, owners=True)
        )
        return job.run(backtest, shape, at_us=self.clock(events.types, job.rules), **options)

    def clock(self, types: ColumnTypes, rules: Layers) -> int | EventClock | None:
        """Return what tells the time; raises `CallerError` if that is a column of the wrong type."""
        from pubsub_cluster.alerts.ordering import zone_of
        from pubsub_cluster.pipeline.matching.event_clock import EventClock

        at, settings, schema = self.at, self.settings, rules.schema
        if not isinstance(attribute := at if settings is None else settings.order_by, str):
            return attribute
        timed = [*(durations_of(settings) if settings else ()), *["at_us"] * isinstance(at, str)]
        kind = types.find(name := name_of(path_of(attribute)))[1] or UNTYPED
        is_narrow = kind.name in _NARROW_NUMBERS and schema.get(attribute) is None
        if kind.family in (Family.BOOLEAN, Family.OBJECT) or (timed and is_narrow):
            need = f"`{timed[0]}` needs a time" if timed else "`order_by` needs a time or a version"
            raise CallerError(
                f"{need}, but the column {attribute!r} has the type {kind}",
                remedy="Name a time column, or make one, as with to_timestamp or timestamp_seconds.",
            )
        zone = zone_of(attribute, schema, time_zone(types.zone_of_text(name)))
        at_us = at if isinstance(at, int) else time.time_ns() // 1_000
        return EventClock(attribute, schema, zone, at_us, isinstance(at, int), "time" if timed else "version")


def read_at(at: object) -> int | str | None:
    """Return the option `at_us` as microseconds or the name of an attribute; raises `CallerError`."""
    if isinstance(at, str) and at.lstrip("-")[:1].isdigit():
        at = parse_timestamp("at_us (--at)", at)
    elif isinstance(at, datetime) and at == at and at.utcoffset() is not None:
        at = datetime_us(at)
    elif isinstance(at, Integral) and int(at) in MISREAD_EPOCH_US:
        raise CallerError(
            "`at_us` (--at) counts microseconds, so this is a time in 1970",
            seen=int(at),
            remedy="Give a datetime, or multiply seconds by 1,000,000.",
        )
    if isinstance(at, Integral) and not isinstance(at, bool) and INT64_MIN <= int(at) <= INT64_MAX:
        return int(at)
    if at is None or (isinstance(at, str) and at):
        return at
    raise CallerError(
        "`at_us` (--at) is no time",
        seen=repr(at),
        limit="a datetime with a time zone, microseconds since the epoch, or the name of a time column",
    )
