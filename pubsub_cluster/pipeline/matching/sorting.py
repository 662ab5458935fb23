"""Has Spark put the rows of a table into the order in which they count for their keys."""

from pyspark.sql import Column, DataFrame, Window
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.positions import FILE, INDEX, column_named
from pubsub_cluster.pipeline.matching.change_feed import DELETE
from pubsub_cluster.pipeline.matching.events import ID
from pubsub_cluster.pipeline.matching.needs import CHANGE_TYPE, Needs, key_names
from pubsub_cluster.protocol.queues import QueueSettings

_VERSION, _IS_KEPT = "_commit_version", "__psc_is_kept"
_TIMES = T.TimestampType | T.TimestampNTZType | T.DateType


def without_replaced(frame: DataFrame, settings: QueueSettings) -> DataFrame:
    """In a change feed, drop the deletions of keys that their commits write again, and sort by commit."""
    if not {CHANGE_TYPE, _VERSION, *(key := key_names(settings))} <= {*frame.columns}:
        return frame
    is_other = ~F.lower(CHANGE_TYPE).eqNullSafe(DELETE)
    commit = Window.partitionBy(*map(column_named, key)).orderBy(_VERSION).rangeBetween(0, 0)
    return frame.withColumn(_IS_KEPT, is_other | ~F.max(is_other).over(commit)).where(_IS_KEPT).drop(_IS_KEPT)


def by_key_and_time(frame: DataFrame, needs: Needs) -> DataFrame | None:
    """Return a backtest's rows in order, or None unless Spark compares their keys and times as we do."""
    assert needs.keyed is not None and needs.keyed.order_by is not None
    order_by = needs.keyed.order_by
    types, key = {one.name: one.dataType for one in frame.schema}, key_names(needs.keyed)
    is_number = isinstance(types.get(order_by), T.IntegralType | T.DoubleType) and not needs.schema.get(
        order_by
    )
    if frame.isStreaming or not (is_number or isinstance(types.get(order_by), _TIMES)):
        return None
    if not all(
        isinstance(kind := types.get(one), T.IntegralType | _TIMES) or kind == T.StringType() for one in key
    ):
        return None
    by_key, time = list(map(column_named, key)), column_named(order_by)
    ties = [*[F.col(_VERSION)] * (_VERSION in types), *id_order(F.col(ID), types[ID]), F.col(INDEX)]
    together = frame.drop(FILE).withColumn(INDEX, F.monotonically_increasing_id()).repartition(*by_key)
    return together.sortWithinPartitions(*by_key, *[_in_seconds(time)] * is_number, time, *ties)


def id_order(ids: Column, kind: T.DataType) -> list[Column]:
    """Return what to sort ids by. Those in JSON and CSV files are text, also 9 and 10."""
    return [*[F.length(ids)] * isinstance(kind, T.StringType), ids]


def _in_seconds(number: Column) -> Column:
    """Each epoch number has its own unit."""
    return F.coalesce(
        *(F.when(number >= 10**9 * unit, number / unit) for unit in (10**9, 10**6, 10**3)), number
    )
