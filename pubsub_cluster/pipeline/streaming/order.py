"""Says whether the events of a stream have an order, which keyed alerts depend on."""

from enum import Enum, auto

from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.outputs import inputs_of
from pubsub_cluster.pipeline.streaming.kafka import is_kafka


class Order(Enum):
    """How the order within a partition of the source is known."""

    NONE = auto()
    OF_TASKS = auto()  # each task reads one Kafka partition, and nothing has moved the rows
    OF_OFFSETS = auto()  # the rows have Kafka's columns ``partition`` and ``offset``


def order_of(events: DataFrame) -> Order:
    """Return the order of a streaming DataFrame."""
    integers = {one.name for one in events.schema if isinstance(one.dataType, T.IntegralType)}
    if {"partition", "offset"} <= integers:
        return Order.OF_OFFSETS
    return Order.OF_TASKS if any(map(is_kafka, inputs_of(events))) else Order.NONE


def partition_of(events: DataFrame) -> Column:
    """Return a number for the partition of each row, given `Order.OF_OFFSETS`."""
    return F.xxhash64("partition", *{"topic"}.intersection(events.columns))
