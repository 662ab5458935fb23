"""Decides a backtest's alerts in the task that matches, whose events are sorted by key and time.

It holds only the present key's alerts, so its memory does not depend on the number of events.
"""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa

from pubsub_cluster.alerts.columns import NO_KEY, Mask
from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.alerts.ordering import NO_RANK, times_s
from pubsub_cluster.alerts.transitions import Action, Policy
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.pipeline.keyed.endings import Endings
from pubsub_cluster.pipeline.keyed.event_rows import key_texts
from pubsub_cluster.pipeline.keyed.ordering import follows_expiry
from pubsub_cluster.pipeline.matching.engine import BatchMatches, PartsEngine, engine_of
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.needs import key_names
from pubsub_cluster.pipeline.matching.reporting import Reporter
from pubsub_cluster.pipeline.matching.result_rows import (
    ID_COLUMN,
    KEY_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    ResultRows,
)
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import take_payload
from pubsub_cluster.protocol.queues import QueueSettings
from pubsub_cluster.workers.kernels import alerts as k

WITHOUT_KEY = "Some events have no key, so each of their matches is reported. Check the name of `key`."


class _Alerts:
    """An alert for each rule. Rules are numbered across the parts, from `firsts`."""

    def __init__(self, engine: PartsEngine, policy: Policy, limits: Limits) -> None:
        self._engine, self.firsts = engine, np.cumsum([0, *(part.counts.rows for part in engine.parts)])
        self._own = k.KeyAlerts.of(policy, self.firsts.item(-1))
        self._endings = Endings(engine, limits, self._own.alerts, self.firsts)

    def decide(self, payload: Payload, events: k.SortedEvents) -> I8:
        """Return the event, the rule and the `Action` of each notification, as three rows."""
        endings, progress = self._endings, self._own.progress
        endings.begin(payload, np.maximum(events.rules, ~events.rules))
        told = np.empty((3, progress[k.OPEN_COUNT] + 2 * len(events.rules)), np.int64)
        progress[k.EVENT] = progress[k.TOLD_COUNT] = 0
        while True:
            k.sweep(self._own, events, endings.conditions, told)
            if not progress[k.ASKED_COUNT]:
                return told[:, : progress[k.TOLD_COUNT]]
            endings.answer(progress.item(k.ASKED_COUNT), progress.item(k.EVENT))

    def matches(self, event: I8, rules: I8) -> BatchMatches:
        """Undo the numbering of some rules."""
        part = (self.firsts.searchsorted(rules, "right") - 1).astype(np.int32)
        row, handle = (rules - self.firsts[part]).astype(np.int32), np.empty_like(rules)
        for number in range(len(self._engine.parts)):
            handle[part == number] = self._engine.live_handles(number, row[part == number])
        return BatchMatches(event, part, row, handle, {})


@dataclass
class Sweep:
    """A `Describe` function for matches regardless of validity. Each task has a copy of its own."""

    settings: QueueSettings
    selection: Selection
    rows: ResultRows
    limits: Limits
    clock: EventClock
    reporter: Reporter
    _last: tuple[int, int, int] = NO_KEY, NO_RANK, 0  # the last event's key, second and sequence
    _has_warned: bool = False

    @cached_property
    def _alerts(self) -> _Alerts:
        return _Alerts(engine_of(self.selection), Policy.of(self.settings), self.limits)

    def __call__(self, events: Events, found: BatchMatches, is_deleted: Mask) -> pa.RecordBatch:
        """Return the alerts of the next events."""
        key, payload, engine, alerts = (
            self.settings.key,
            events.payload,
            engine_of(self.selection),
            self._alerts,
        )
        assert key is not None
        keys, positions = event_keys(*payload[:2], (), key), self.clock.positions(payload)
        times_us, seconds, has_key = self.clock.times_us(*positions), times_s(*positions), keys != NO_KEY
        (last_key, last_s, last_sequence), places = self._last, np.arange(len(keys))
        is_first = (keys != np.append(np.uint64(last_key), keys[:-1])) | ~has_key
        sequences = places - np.maximum.accumulate(np.where(is_first, places, -1 - last_sequence))
        self._last = keys.item(-1), seconds.item(-1), sequences.item(-1)
        has_expired = follows_expiry(seconds, np.append(last_s, seconds[:-1]), self.settings)
        flags = np.where(is_first, k.NEW_KEY, k.FOLLOWS_EXPIRY * has_expired) + k.IS_DELETED * is_deleted

        event, rules = found.event, alerts.firsts[found.part] + found.row
        if engine.has_windows:
            rules = np.where(self.clock.within_windows(engine, found, times_us), rules, ~rules)
        alone = np.zeros((3, 0), np.int64)
        if not has_key.all():  # such events never silence each other
            alone = np.stack([event, rules, np.full_like(event, Action.REPORT)])[
                :, ~has_key[event] & (rules >= 0)
            ]
            event, rules = event[has_key[event]], rules[has_key[event]]
            self.reporter.report([WITHOUT_KEY] * (not self._has_warned))
            self._has_warned = True
        times_us[times_us == NO_RANK] = self.clock.at_us
        starts = event.searchsorted(np.arange(len(keys) + 1))
        told = np.append(
            alerts.decide(payload, k.SortedEvents(times_us, flags, starts, rules)), alone, axis=1
        )

        is_first[0] = True
        texts = key_texts(
            take_payload(payload, places[is_first]), key_names(self.settings), has_key[is_first]
        )
        columns = {ID_COLUMN: events.ids, **events.kept}
        columns |= {KEY_COLUMN: texts.take(is_first.cumsum() - 1), SEQUENCE_COLUMN: pa.array(sequences)}
        results = []
        for state, action in ("cleared", Action.CLEAR), ("matched", Action.REPORT):
            own = alerts.matches(*told[:2].compress(told[2] == action, axis=1))
            own = own.where(np.lexsort((own.handle, own.event))) if self.rows.per_event else own
            results.append(
                self.rows.of_matches(engine, own, columns | {STATE_COLUMN: pa.repeat(state, len(keys))})
            )
        return pa.concat_batches(results)
