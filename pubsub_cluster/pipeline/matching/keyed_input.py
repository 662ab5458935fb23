"""Decides which rows count for their keys, and has Spark put them in order.

In a change feed, such as Delta's, old images do not count, and a deletion ends its key's alerts.
"""

import numpy as np
from pyspark.sql import Column, DataFrame, Window
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.alerts.attributes import values_of
from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.pipeline.io.positions import FILE, INDEX, column_named
from pubsub_cluster.pipeline.matching.engine import BatchMatches
from pubsub_cluster.pipeline.matching.events import ID, Events
from pubsub_cluster.pipeline.matching.needs import CHANGE_TYPE, Needs, key_names
from pubsub_cluster.protocol.batch.slicing import take_payload
from pubsub_cluster.protocol.queues import QueueSettings

DELETE, _OLD_IMAGES = "delete", ("update_preimage", "update_before")
_VERSION, _IS_KEPT = "_commit_version", "__psc_is_kept"
_TIMES = T.TimestampType | T.TimestampNTZType | T.DateType


def current_events(events: Events, found: BatchMatches, valid: I8) -> tuple[Events, BatchMatches, Mask]:
    """Return the `valid` events that are no old images, their matches, and which are deletions."""
    count, (header, buffers, _) = len(events.ids), events.payload
    is_deleted = np.zeros(len(valid), np.bool_)
    if header["format"] == "columns":
        is_feed = any(one["name"] == CHANGE_TYPE for one in header["columns"])
    else:
        is_feed = CHANGE_TYPE.encode() in bytes(buffers[1])
    if is_feed and len(valid):
        kinds = values_of(*take_payload(events.payload, valid)[:2], (), CHANGE_TYPE)
        lower = np.char.lower(np.array([one if type(one) is str else "" for one in kinds]))
        is_current = ~np.isin(lower, _OLD_IMAGES)
        valid, is_deleted = valid[is_current], lower[is_current] == DELETE
        found = found.where(np.isin(found.event, valid[~is_deleted]))
    if len(valid) < count:
        kept = {name: values.take(valid) for name, values in events.kept.items()}
        events = Events(take_payload(events.payload, valid), events.ids.take(valid), events.file, kept=kept)
        found = found._replace(event=valid.searchsorted(found.event))
    return events, found, is_deleted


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
