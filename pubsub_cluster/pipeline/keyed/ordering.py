"""Puts the events of each key into the order in which they count, and leaves out the late events.

An alert depends on the order of its events, which Spark's shuffle does not keep. The order therefore comes
from `order_by`, and from each event's place in its source.
"""

import zlib
from collections import Counter
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from pubsub_cluster.alerts.columns import NO_KEY, Mask
from pubsub_cluster.alerts.new_clocks import behind_of, follow_runs
from pubsub_cluster.alerts.ordering import (
    NO_RANK,
    NO_SCALE,
    find_late,
    find_late_across,
    sorted_places,
    times_s,
)
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.pipeline.keyed.event_rows import HASH, LANE, RANK, SCALE
from pubsub_cluster.pipeline.keyed.records import Records, records_of
from pubsub_cluster.protocol.queues import QueueSettings

LATE = "late"
FIGURES = {
    "without_key": "{:,} event(s) had no key, so each of their matches is reported. Check the name of `key`",
    "without_order": "{:,} event(s) had no usable value of `order_by`. Check its name and the clocks",
    "unordered": "{:,} event(s) shared a key across partitions, which have no order. Give `order_by`",
}


class Ordered(NamedTuple):
    """Some events and the records of their keys' newest values.

    Attributes
    ----------
    order, late : int64[]
        The events that count, by key, and the others.
    seconds, previous_s : int64[len(order)]
        The time of each, and that of its key's event before; or `NO_RANK`.
    kept, renewed : Records
        The records that stay, and the new ones.
    """

    order: I8
    late: I8
    seconds: I8
    previous_s: I8
    kept: Records
    renewed: Records


def follows_expiry(seconds: I8, previous_s: I8, settings: QueueSettings) -> Mask:
    """Return which events come after their key is forgotten, by their own times and an explicit limit."""
    is_timed = (
        (seconds != NO_RANK) & (previous_s != NO_RANK) & bool(settings.event_time and settings.key_ttl_s)
    )
    found: Mask = is_timed & (seconds > previous_s + settings.ttl_s)
    return found


def in_order(
    events: pa.RecordBatch, newest: Records, order_by: str | None, now_s: int, figures: Counter[str]
) -> Ordered:
    """Find the order of some events, given the stored records with the name `NEWEST`.

    A key's events come sorted by `LANE` and `PLACE`. Only if they are from one lane do those that `order_by`
    cannot compare keep their places.
    """
    keys, lane = events[HASH].to_numpy().view(np.uint64), events[LANE].fill_null(0).to_numpy()
    _, first, key_idx = np.unique(keys, return_index=True, return_inverse=True)
    is_spread = np.isin(key_idx, key_idx[lane != lane[first][key_idx]]) | bool(events[LANE].null_count)
    has_key = keys != NO_KEY
    figures["without_key"] += int((~has_key).sum())
    if order_by is None:
        figures["unordered"] += int((is_spread & has_key).sum())
        no_times = np.full(len(keys), NO_RANK)
        return Ordered(key_idx.argsort(kind="stable"), key_idx[:0], no_times, no_times, newest, newest[:0])
    scale, rank = events[SCALE].to_numpy(), events[RANK].to_numpy()
    seconds, checksum = times_s(scale, rank), zlib.crc32(order_by.encode())
    # Where a key has times in several forms, these come last, in the order of their seconds.
    is_time, form = seconds != NO_RANK, np.zeros(len(first), scale.dtype)
    form[key_idx[is_time]] = scale[is_time]
    is_other_form = is_time & (scale != form[key_idx])
    by_time = np.where(np.isin(key_idx, key_idx[is_other_form]), seconds, NO_RANK)
    columns = rank, scale, by_time, scale == NO_SCALE
    places = sorted_places(
        keys, scale.astype(np.uint64), rank, np.flatnonzero(has_key & (scale != NO_SCALE) & ~is_spread)
    )
    order = np.lexsort(
        (
            np.arange(len(keys)) if places is None else places,
            *[column * is_spread for column in columns],
            key_idx,
        )
    )
    usable = order[(has_key & (scale != NO_SCALE))[order]]
    figures["without_order"] += int(has_key.sum()) - len(usable)
    is_late, stored = np.zeros(len(keys), np.bool_), newest[newest["checksum"] == checksum]
    stored, newest_s = stored[np.isin(stored["key"], keys)], np.full(len(first), NO_RANK)
    stored_s = times_s(stored["owner"].astype(np.uint64), stored["told"].copy())
    np.maximum.at(newest_s, keys[first].searchsorted(stored["key"]), stored_s)
    is_late[usable] = find_late_across(key_idx[usable], seconds[usable], newest_s)
    usable = usable[~is_late[usable]]
    seen = records_of(keys[usable], owner=scale[usable], checksum=checksum, seen=now_s)
    names, first, series = np.unique(_series(seen), return_index=True, return_inverse=True)
    before, is_known = np.full(len(names), NO_RANK), np.isin(known := _series(newest), names)
    before[names.searchsorted(known[is_known])] = newest["told"][is_known]
    renewed = seen[first]
    is_late[usable], renewed["told"] = find_late(series, rank[usable], before)
    # A run is a further record, whose checksum no `order_by` has.
    runs = renewed[behind := behind_of(series, rank[usable], before)]
    runs["checksum"] = mixed(names[behind] + before[behind].view(np.uint64)) >> np.uint64(32)
    run_names, stored_runs = _series(runs), np.full((2, len(behind)), NO_RANK)
    _, at, stored_at = np.intersect1d(run_names, known, return_indices=True)
    stored_runs[:, at] = newest["told"][stored_at], newest["since"][stored_at]
    (runs["told"], runs["since"]), is_restarted = follow_runs(
        series, rank[usable], behind, stored_runs, now_s
    )
    is_late[usable[is_restarted]] = False
    renewed["told"][series[is_restarted]] = rank[usable[is_restarted]]
    counted = np.unique(series[~is_late[usable]])
    is_replaced = np.isin(known, np.append(names[counted], run_names))
    order, late = order[~is_late[order]], order[is_late[order]]
    is_first = np.diff(key_idx[order], prepend=-1) != 0
    previous_s = np.where(is_first, newest_s[key_idx[order]], np.roll(seconds[order], 1))
    renewed = np.concatenate([renewed[counted], runs])
    return Ordered(
        order,
        late,
        seconds[order],
        np.where(has_key[order], previous_s, NO_RANK),
        newest[~is_replaced],
        renewed,
    )


def _series(newest: Records) -> U8:
    return mixed(
        newest["key"] + mixed(newest["checksum"].astype(np.uint64) << np.uint64(32) | newest["owner"])
    )
