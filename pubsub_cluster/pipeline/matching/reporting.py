"""Tells the driver what tasks have noticed, such as values that were probably not read as intended.

A DataFrame runs whenever its owner asks for rows, so tasks send their messages back in an accumulator. The
driver issues a warning as each task's update arrives.
"""

import logging
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeAlias
from weakref import WeakKeyDictionary

from pyspark import Accumulator, TaskContext
from pyspark.accumulators import AccumulatorParam
from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import EventValueWarning, warn
from pubsub_cluster.pipeline.spark.features import is_connect

_Messages: TypeAlias = list[str]

log = logging.getLogger("pubsub_cluster.pipeline")
_accumulators: WeakKeyDictionary[Any, Accumulator[_Messages]] = WeakKeyDictionary()  # Spark never frees one


class Reporter(NamedTuple):
    """Sends a task's messages to the driver, or without an accumulator to the executor's log."""

    accumulator: Accumulator[_Messages] | None

    def report(self, notes: Iterable[str]) -> None:
        """Report the notes of a task, in that task."""
        messages = sorted(notes)
        if self.accumulator is not None:
            self.accumulator.add(messages)
            return
        for text in messages:
            log.warning("%s", text)


def reporter(spark: SparkSession) -> Reporter:
    """Return the reporter for the tasks of this session."""
    if is_connect(spark):  # it has no accumulators
        return Reporter(None)
    context = spark.sparkContext
    if context not in _accumulators:
        _accumulators[context] = context.accumulator(_Messages(), _Warnings())
    return Reporter(_accumulators[context])


class _Warnings(AccumulatorParam[_Messages]):
    """Collects messages in a task, and issues them on the driver."""

    def zero(self, value: _Messages) -> _Messages:
        return []

    def addInPlace(self, value1: _Messages, value2: _Messages) -> _Messages:
        if TaskContext.get() is not None:
            return value1 + value2
        for text in value2:  # an exception would end the thread that receives all accumulators
            warn(text, EventValueWarning, may_raise=False)
        return value1
