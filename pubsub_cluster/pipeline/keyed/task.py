"""The task that decides: the events and the state of some buckets in, notifications and new state out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from pubsub_cluster.alerts.columns import OPEN, Alerts, Mask
from pubsub_cluster.alerts.decision import decide
from pubsub_cluster.alerts.policies import Now, Policies, seconds_of
from pubsub_cluster.alerts.timeline import NEVER, Offers, Timeline
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.errors import LimitError, StoreError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.pipeline.directory import REMOVED
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, HASH, MATCH, MATCHES
from pubsub_cluster.pipeline.keyed.lookup import Found, Lookup
from pubsub_cluster.pipeline.keyed.ordering import in_order
from pubsub_cluster.pipeline.keyed.records import (
    NEWEST,
    RECORD,
    Records,
    buckets_of,
    joined,
    records_of,
    split,
)
from pubsub_cluster.pipeline.matching.engine import BatchMatches, engine_of
from pubsub_cluster.pipeline.matching.result_rows import SEQUENCE_COLUMN, STATE_COLUMN, ResultRows
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.queues import QueueSettings

VALUE, FIGURE, COUNT = "__psc_value", "__psc_figure", "__psc_count"
CLOCK_STEP_US_MAX = 60 * 10**6
"""A new driver's clock may be so far behind the last one's without ending the cooldowns."""
PIECE_SIZE_BYTES = 4 << 20
"""Spark counts the rows of a batch, but a decision takes memory for each match and alert."""
_QUEUE = _SLOT = 0
_HALF = np.uint64(32)


@dataclass(frozen=True)
class Decider:
    """Its input has a row with the `VALUE` of each bucket, and `event_rows`, all sorted by bucket.

    It yields notifications, a row with the `VALUE` of each bucket that changes, and rows with a `FIGURE`.
    """

    settings: QueueSettings
    selection: Selection
    rows: ResultRows
    limits: Limits
    at_us: int
    has_births: bool = False
    left_out: tuple[int, ...] = ()

    def __call__(self, batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        """Decide for one partition."""
        figures, lookup = Counter[str](), None
        for batch in _whole_buckets(batches):
            lookup = lookup or Lookup(engine_of(self.selection), self.limits, self.at_us, self.left_out)
            yield from self._decide(batch, lookup, figures)
        for name, count in (+figures).items():
            yield self.rows.of_columns({FIGURE: pa.array([name]), COUNT: pa.array([count])})

    def _decide(
        self, batch: pa.RecordBatch, lookup: Lookup, figures: Counter[str]
    ) -> Iterator[pa.RecordBatch]:
        policies, now = Policies({_QUEUE: self.settings}), Now(self.at_us, self.at_us + CLOCK_STEP_US_MAX)
        events, stored = batch.filter(batch[HASH].is_valid()), _stored(batch)
        is_live, is_alert = _is_live(stored, policies, now), stored["name"] != NEWEST
        order, newest, renewed = in_order(
            events, stored[is_live & ~is_alert], self.settings.order_by, seconds_of(now.at_us), figures
        )
        is_seen = np.isin(stored["key"], events[HASH].to_numpy().view(np.uint64))  # if only by a late event
        events = events.take(order)
        keys = events[HASH].to_numpy().view(np.uint64)
        known, others = stored[is_live & is_alert & is_seen], stored[is_live & is_alert & ~is_seen]

        # The decision has 32 bits for a handle, so here a rule's handle is its index among `names`.
        matches, counts = joined(events[MATCHES], MATCH)
        names, rule = np.unique(
            np.append(lookup.names(matches["part"], matches["row"]), known["name"]), return_inverse=True
        )
        rules, offered, rule = lookup.find(names), rule[: len(matches)], rule[len(matches) :]
        birth = (rules.handle * self.has_births).astype(np.uint32) ^ rules.owner
        exists = (rules.status[rule] != REMOVED) & (birth[rule] == known["birth"])
        known, gone, alerts = known[exists], known[~exists], _alerts(known[exists], rule[exists])
        alerts.alarm[alerts.seen > 0] = OPEN * self.settings.notify_cleared
        event, slots = np.arange(len(keys)).repeat(counts), np.full(len(offered), _SLOT)
        offers = Offers(
            event,
            offered.astype(np.uint64) << _HALF | rules.checksum[offered],
            slots.astype(np.uint32),
            slots,
        )

        line = Timeline(
            alerts, keys, offers, policies, now, lambda queues, _: np.zeros(len(queues), np.bool_)
        )
        ends = lookup.ends(gaps := line.gaps, rules, events)
        # That a paused rule has no match says nothing about the key.
        ends[stays := ~rules.is_active[gaps.handle] & self.settings.notify_cleared] = NEVER
        decision = decide(line, ends, None, lookup.recovered(gaps, stays, rules, events))

        columns = {
            name: events[name] for name in {*events.schema.names} & {*self.rows.schema.names} - {BUCKET}
        }
        columns[SEQUENCE_COLUMN] = pa.array(np.arange(len(keys)) - keys.searchsorted(keys))
        told = {
            "cleared": _matches(gaps.events[ends[decision.cleared]], gaps.handle[decision.cleared], rules),
            "matched": _matches(event[decision.is_notified], offered[decision.is_notified], rules),
        }
        notifications = [
            self.rows.of_matches(lookup.engine, found, columns | {STATE_COLUMN: pa.repeat(state, len(keys))})
            for state, found in told.items()
        ]
        yield from pa.Table.from_batches(notifications).sort_by(SEQUENCE_COLUMN).to_batches()

        after = decision.after.take(~decision.after.is_blank())
        own = after.handles()
        added = records_of(
            after.key,
            name=names[own],
            birth=birth[own],
            checksum=after.rule,
            seen=after.seen,
            told=after.told,
        )
        changed = np.concatenate([stored["key"][~is_live], gone["key"], renewed["key"], decision.after.key])
        yield self._values(
            changed, np.concatenate([newest, renewed, others, np.delete(known, decision.replaced), added])
        )

    def _values(self, changed: U8, records: Records) -> pa.RecordBatch:
        """Return the new value of each bucket that has a changed key."""
        buckets = np.unique(buckets_of(changed))
        records = records[np.isin(buckets_of(records["key"]), buckets)]
        records = records[records["key"].argsort()]
        values = split(records, buckets_of(records["key"]).searchsorted(buckets))
        return self.rows.of_columns({BUCKET: pa.array(buckets), VALUE: values})


def _pieces(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    for batch in filter(len, batches):
        step = max(len(batch) * PIECE_SIZE_BYTES // batch.nbytes, 1)
        yield from (batch.slice(first, step) for first in range(0, len(batch), step))


def _whole_buckets(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    held: list[pa.RecordBatch] = []
    for batch in _pieces(batches):
        buckets = batch[BUCKET].to_numpy()
        cut = buckets.searchsorted(buckets[-1])
        if held and held[-1][BUCKET][-1].as_py() != buckets[-1]:
            yield _joined([*held, batch[:cut]])
            held, batch = [], batch[cut:]
        held.append(batch)
    if held:
        yield _joined(held)


def _joined(batches: list[pa.RecordBatch]) -> pa.RecordBatch:
    whole, *rest = pa.Table.from_batches(batches).combine_chunks().to_batches()
    if rest:
        raise LimitError(
            "the events of one key in a micro-batch are too large",
            seen=sum(one.nbytes for one in batches),
            limit=2**31,
            remedy="Use `drop`, and limit micro-batches with --files or maxOffsetsPerTrigger.",
        )
    return whole


def _stored(batch: pa.RecordBatch) -> Records:
    """Return the records of a batch's buckets. A replay may have two equal answers for one."""
    answers, needed = batch.select([BUCKET, VALUE]).filter(batch[HASH].is_null()), batch[BUCKET].to_numpy()
    buckets, first = np.unique(answers[BUCKET].to_numpy(), return_index=True)
    if not np.isin(needed[needed >= 0], buckets).all():
        raise StoreError(
            "the alert state does not fit this micro-batch",
            remedy="Restart the stream. If that fails too, restore the whole checkpoint from one moment.",
        )
    return joined(answers[VALUE].take(first), RECORD)[0]


def _alerts(records: Records, handles: I8) -> Alerts:
    rule, queue = (
        handles.astype(np.uint64) << _HALF | records["checksum"],
        np.full(len(records), _QUEUE, np.uint32),
    )
    return Alerts.padded(records["key"], rule, queue, records["seen"], records["told"])


def _is_live(records: Records, policies: Policies, now: Now) -> Mask:
    alerts = _alerts(records, slots := np.full(len(records), _SLOT))
    is_cooling: Mask = policies.is_cooling(alerts, slots, now) & (records["name"] != NEWEST)
    return policies.is_matching(alerts, slots, now.at_us) | is_cooling


def _matches(event: I8, rule: np.ndarray, rules: Found) -> BatchMatches:
    found = BatchMatches(event, rules.part[rule], rules.row[rule], rules.handle[rule], {})
    return found.where(np.lexsort((found.handle, event)))
