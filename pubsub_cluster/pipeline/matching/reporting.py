"""Tells the driver what tasks have noticed, such as rejected events when a result has no column for them.

A DataFrame runs whenever its owner asks for rows, so tasks send their messages back in an accumulator. The
driver issues a warning as each task's update arrives.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeAlias
from weakref import WeakKeyDictionary

from pyspark import Accumulator, TaskContext
from pyspark.accumulators import AccumulatorParam
from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import EventValueWarning, PubSubWarning, RefusedEventWarning, warn
from pubsub_cluster.pipeline.spark.features import is_connect

_Messages: TypeAlias = list[tuple[str, type[PubSubWarning]]]

log = logging.getLogger("pubsub_cluster.pipeline")
_accumulators: WeakKeyDictionary[Any, Accumulator[_Messages]] = WeakKeyDictionary()  # Spark never frees one


class Reporter(NamedTuple):
    """Sends a task's messages to the driver, or without an accumulator to the executor's log."""

    accumulator: Accumulator[_Messages] | None
    with_rejects: bool

    def report(self, rejects: list[dict[str, Any]], notes: Iterable[str]) -> None:
        """Report the `Rejects.records` and the notes of a task, in that task."""
        messages: _Messages = [(note, EventValueWarning) for note in sorted(notes)]
        if rejects and self.with_rejects:
            messages.append((_described(rejects), RefusedEventWarning))
        if self.accumulator is not None:
            self.accumulator.add(messages)
            return
        for text, _ in messages:
            log.warning("%s", text)


def reporter(spark: SparkSession, with_rejects: bool) -> Reporter:
    """Return the reporter for the tasks of this session."""
    if is_connect(spark):  # it has no accumulators
        if with_rejects:
            log.warning(
                "Under Spark Connect, `match` reports rejected events only in the executors' logs. "
                "Pass strict=True to fail on them, or use `match_events` to get them as rows."
            )
        return Reporter(None, with_rejects)
    context = spark.sparkContext
    if context not in _accumulators:
        _accumulators[context] = context.accumulator(_Messages(), _Warnings())
    return Reporter(_accumulators[context], with_rejects)


class _Warnings(AccumulatorParam[_Messages]):
    """Collects messages in a task, and issues them on the driver."""

    def zero(self, value: _Messages) -> _Messages:
        return []

    def addInPlace(self, value1: _Messages, value2: _Messages) -> _Messages:
        if TaskContext.get() is not None:
            return value1 + value2
        for text, category in value2:  # an exception would end the thread that receives all accumulators
            warn(text, category, may_raise=False)
        return value1


def _described(records: list[dict[str, Any]]) -> str:
    task, count = TaskContext.get(), sum(record["rows"] for record in records)
    # Python shows equal warnings only once, so the task's number keeps them apart.
    number = "" if task is None else f" {task.taskAttemptId()}"
    reasons = "; ".join(
        f"{one['reason']} ({one['rows']:,}"
        + "".join(f", {key} {one[key]!r}" for key in ("first", "seen") if one[key] is not None)
        + ")"
        for one in records[:3]
    )
    return (
        f"Spark task{number} rejected {count:,} event(s): {reasons}. "
        "Use `match_events` to get all rejects as rows, or strict=True to fail the job."
    )
