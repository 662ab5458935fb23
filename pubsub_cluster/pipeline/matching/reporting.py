"""Tells the driver about rejected events when a result has no column for them.

A DataFrame runs whenever its owner asks for rows, so tasks send their rejects back in an accumulator. The
driver issues a warning as each task's update arrives.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from pyspark import TaskContext
from pyspark.accumulators import AccumulatorParam
from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import RefusedEventWarning, warn
from pubsub_cluster.pipeline.spark.features import is_connect

Report = Callable[[list[dict[str, Any]]], None]
"""Takes the `Rejects.records` of a task, in that task."""

log = logging.getLogger("pubsub_cluster.pipeline")
_reports: WeakKeyDictionary[Any, Report] = WeakKeyDictionary()  # Spark never frees an accumulator


def reporter(spark: SparkSession) -> Report:
    """Return the function with which the tasks of this session report their rejects."""
    if is_connect(spark):  # it has no accumulators
        log.warning(
            "Under Spark Connect, `match` reports rejected events only in the executors' logs. "
            "Pass strict=True to fail on them, or use `match_events` to get them as rows."
        )
        return lambda records: log.warning("%s", _described(records))
    context = spark.sparkContext
    if context not in _reports:
        messages = context.accumulator(list[str](), _Warnings())
        _reports[context] = lambda records: messages.add([_described(records)])
    return _reports[context]


class _Warnings(AccumulatorParam[list[str]]):
    """Collects messages in a task, and issues them on the driver."""

    def zero(self, value: list[str]) -> list[str]:
        return []

    def addInPlace(self, value1: list[str], value2: list[str]) -> list[str]:
        if TaskContext.get() is not None:
            return value1 + value2
        for message in value2:  # an exception would end the thread that receives all accumulators
            warn(message, RefusedEventWarning, may_raise=False)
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
