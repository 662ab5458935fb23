"""The task that decides which matches of a keyed stream become alerts.

Keys are hashed into *buckets*. The task gets the events and the stored state of some buckets together, so it
sees everything about a key and can decide alone. It applies `pubsub_cluster.alerts`, and yields both the
notifications and the new state as rows.
"""

from collections import Counter
from collections.abc import Generator, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from pubsub_cluster.alerts.at_rest import at_rest
from pubsub_cluster.alerts.columns import NO_KEY, Alerts, Mask
from pubsub_cluster.alerts.copying import Copies
from pubsub_cluster.alerts.decision import decide
from pubsub_cluster.alerts.history import Batch, Matches, add_expiries, histories_of
from pubsub_cluster.alerts.ordering import NO_RANK, NO_SCALE, times_us
from pubsub_cluster.alerts.policies import Policies
from pubsub_cluster.alerts.transitions import Alarm, Now, Policy, matters, seconds_of
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.pipeline.directory import REMOVED
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, HASH, MATCH, MATCHES, SCALE, TIME_RANK
from pubsub_cluster.pipeline.keyed.lookup import Found, Lookup
from pubsub_cluster.pipeline.keyed.ordering import LATE, follows_expiry, in_order
from pubsub_cluster.pipeline.keyed.pieces import Group, groups_of
from pubsub_cluster.pipeline.keyed.records import (
    NEWEST,
    OPEN,
    RECORD,
    VALUE,
    WRITTEN_BY,
    Note,
    OpenAlarms,
    Records,
    buckets_of,
    joined,
    records_of,
    split,
)
from pubsub_cluster.pipeline.matching.engine import BatchMatches, engine_of
from pubsub_cluster.pipeline.matching.result_rows import (
    ID_COLUMN,
    KEY_COLUMN,
    REJECT_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    TALLY_COLUMN,
    ResultRows,
)
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.queues import QueueSettings

FIGURE, COUNT, ALERTS = "__psc_figure", "__psc_count", "__psc_alerts"
"""The last lists the rules of an event's alerts, so that its kept columns are stored only once."""
CLOCK_STEP_US_MAX = 60 * 10**6
"""A new driver's clock may be so far behind the last one's without ending the cooldowns."""
MATCHES_PER_DECODING = 4
"""So many matches are decided in the time that it takes to decode an event."""
_QUEUE = 0
_HALF = np.uint64(32)


@dataclass(frozen=True)
class Decider:
    """Its input has rows of the state and `event_rows`, sorted by bucket; rejects and tallies have none.

    It yields those, rows with `ALERTS`, the rows of the state's next run, and rows with a `FIGURE`.

    Attributes
    ----------
    rows, details : ResultRows
        They make the result's rows, and the items of `ALERTS`.
    kept_runs : tuple of int
        The micro-batches whose runs stay. All rows of the others are written again.
    current_runs : tuple of int or None
        Those whose handles are of the present rules; None if these are not a cluster's.
    has_event_windows : bool
        Validity windows follow each event's own time.
    """

    settings: QueueSettings
    selection: Selection
    rows: ResultRows
    details: ResultRows
    limits: Limits
    at_us: int
    kept_runs: tuple[int, ...] = ()
    current_runs: tuple[int, ...] | None = None
    has_event_windows: bool = False

    @cached_property
    def _policies(self) -> Policies:
        # A stream has no timers, so it takes a match to report what a cooldown has held back.
        return Policies({_QUEUE: replace(Policy.of(self.settings), holds=self.settings.hold_s is not None)})

    @cached_property
    def _lookup(self) -> Lookup:
        return Lookup(engine_of(self.selection), self.limits, None if self.has_event_windows else self.at_us)

    @property
    def _now(self) -> Now:
        return Now(self.at_us, self.at_us + CLOCK_STEP_US_MAX)

    def __call__(self, batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        """Decide for one partition."""
        figures, reports, late = Counter[str](), list[pa.RecordBatch](), Rejects()

        def with_buckets(batch: pa.RecordBatch) -> pa.RecordBatch:
            if count := batch[BUCKET].null_count:  # these come first
                own = batch.take(np.arange(count))
                names = {REJECT_COLUMN, TALLY_COLUMN} & {*own.schema.names}
                reports.append(self.rows.of_columns({name: own[name] for name in names}))
            return batch[count:]

        for group in groups_of(map(with_buckets, batches)):
            yield from self._decide_group(group, figures, late)
        yield from reports
        if figures[LATE]:
            yield self.rows.of_columns({REJECT_COLUMN: pa.array(late.lines())})
        for name, count in (+figures).items():
            yield self.rows.of_columns({FIGURE: pa.array([name]), COUNT: pa.array([count])})

    def _decide_group(
        self, group: Group, figures: Counter[str], rejects: Rejects
    ) -> Iterator[pa.RecordBatch]:
        rows, positions = group.stored(), group.positions()
        (stored, counts), written_by = joined(rows[VALUE], RECORD), rows[WRITTEN_BY].to_numpy()
        is_live = self._is_live(stored)
        has_handle = np.isin(written_by, self.current_runs or ()).repeat(counts)
        changed, stored = [stored["key"][~is_live]], stored[is_live]
        stored["handle"] *= has_handle[is_live]
        alarms = OpenAlarms(rows[OPEN])
        if len(at := self._are_open(stored).nonzero()[0]):
            rules = self._lookup.find(stored["name"][at])
            at = at[~self._exist(stored[at], rules, np.arange(len(at)))]
            if notes := alarms.of(stored[at]):
                yield self._cleared_by_removal(notes)
            changed.append(stored["key"][at])
            stored = np.delete(stored, at)
        if len(positions):
            keys, is_alert = positions[HASH].to_numpy().view(np.uint64), stored["name"] != NEWEST
            order, late, *times_s, newest, renewed = in_order(
                positions, stored[~is_alert], self.settings.order_by, seconds_of(self.at_us), figures
            )
            if len(late):
                reason = f"the event is late: its key has had a newer {self.settings.order_by!r}"
                [first] = positions.take(late[:1]).to_pylist()
                rejects.add(None, reason, len(late), first[ID_COLUMN], f"the key {first[KEY_COLUMN]}")
                figures[LATE] += len(late)
            has_expired = follows_expiry(times_s[0], times_s[1], self.settings)
            is_seen = np.isin(stored["key"], keys)  # if only by a late event
            known, keys = stored[is_alert & is_seen], keys[order]
            for places, events in group.pieces(order):
                sequences = places - keys.searchsorted(keys[places])
                known, changed_keys = yield from self._decide(
                    events, sequences, known, figures, alarms, has_expired[places]
                )
                changed.append(distinct(changed_keys))
            changed.append(renewed["key"])
            stored = np.concatenate([newest, renewed, stored[is_alert & ~is_seen], known])
        taken_over = rows[BUCKET].to_numpy()[~np.isin(written_by, self.kept_runs)]
        yield self._values(np.union1d(buckets_of(np.concatenate(changed)), taken_over), stored, alarms)

    def _are_open(self, records: Records) -> Mask:
        is_open: Mask = (
            (records["name"] != NEWEST) & (records["seen"] > 0) & (records["alarm"] != Alarm.LASTING)
        )
        return is_open & self.settings.notify_cleared

    def _exist(self, records: Records, rules: Found, rule: I8) -> Mask:
        """Return which records still have their rules, and not others with the same ids."""
        handle = rules.handle[rule].astype(np.uint32) * (self.current_runs is not None)
        exists: Mask = (rules.status[rule] != REMOVED) & (rules.owner[rule] == records["owner"])
        exists &= (records["handle"] == handle) | (records["handle"] == 0)
        return exists

    def _cleared_by_removal(self, notes: list[Note]) -> pa.RecordBatch:
        """Return rows without an event, which come before those of their keys' events."""
        return self.rows.of_columns({
            KEY_COLUMN: pa.array([one.key_text for one in notes], pa.string()),
            ALERTS: pa.array([[one.details] for one in notes], pa.list_(pa.struct(self.details.schema))),
            SEQUENCE_COLUMN: pa.repeat(-1, len(notes)),
            STATE_COLUMN: pa.repeat("cleared", len(notes)),
        })  # fmt: skip

    def _decide(
        self,
        events: pa.RecordBatch,
        sequences: I8,
        known: Records,
        figures: Counter[str],
        alarms: OpenAlarms,
        has_expired: Mask,
    ) -> Generator[pa.RecordBatch, None, tuple[Records, U8]]:
        """Yield the alerts of some events; return what becomes of `known`, and the keys that change."""
        keys, lookup = events[HASH].to_numpy().view(np.uint64), self._lookup
        # The decision has 32 bits for a handle, so here a rule's handle is its index among `names`.
        matches, counts = joined(events[MATCHES], MATCH)
        names, rule = np.unique(
            np.append(lookup.names(matches["part"], matches["row"]), known["name"]), return_inverse=True
        )
        rules, match_rule, rule = lookup.find(names), rule[: len(matches)], rule[len(matches) :]
        handle = rules.handle.astype(np.uint32) * (self.current_runs is not None)
        exists = self._exist(known, rules, rule)
        changed = known["key"][~exists | (known["handle"] != handle[rule])]
        known, rule, event = known[exists], rule[exists], np.arange(len(keys)).repeat(counts)
        known["handle"], rests = handle[rule], np.zeros(len(known), np.bool_)
        as_written, matched_rules = rules.checksum.copy(), distinct(match_rule)
        rules.checksum[matched_rules] = lookup.meanings(rules, matched_rules)
        is_old = (known["checksum"] == as_written[rule]) & (as_written != rules.checksum)[rule]
        known["checksum"][is_old] = rules.checksum[rule[is_old]]
        changed = np.append(changed, known["key"][is_old])
        # A busy key mostly matches the same rules again.
        if len(keys) > 1 and keys[0] == keys[-1] and not has_expired.any():
            rests = at_rest(self._alerts(known, rule), self._policies, self._now).if_matched
            rests &= (known["key"] == keys[0]) & (known["checksum"] == rules.checksum[rule])
            rests &= np.bincount(match_rule, minlength=len(names))[rule] == len(keys)
            event, match_rule = event[is_left := ~np.isin(match_rule, rule[rests])], match_rule[is_left]
        resting, known = known[rests], known[~rests]
        identities = match_rule.astype(np.uint64) << _HALF | rules.checksum[match_rule]
        values = lookup.values_of(events)

        def may_ignore(own_keys: U8, own_rules: U8) -> bool:
            if len(event) + len(known) < MATCHES_PER_DECODING * len(keys):
                return True  # looking for gaps would take longer than deciding for each alert
            chosen, own = distinct(own_rules >> _HALF).astype(np.int64), np.isin(keys, own_keys).nonzero()[0]
            has_condition = (rules.status >= 0) | (rules.recovery >= 0) | ~rules.is_active
            return bool(has_condition[chosen].any()) or lookup.may_have_gaps(
                rules, chosen, values, own.tolist()
            )

        batch = Batch(
            keys=keys,
            matches=Matches(event, identities, np.full(len(event), _QUEUE, np.uint32)),
            known=self._alerts(known, rule[~rests]),
            notification_states=np.zeros(len(known), np.int64),
            policies=self._policies,
            now=self._now,
            may_ignore=may_ignore,
            times_us={_QUEUE: self._times_us(events, figures)} if self.settings.event_time else {},
        )
        copies = Copies(batch)
        histories, questions = histories_of(copies.models)
        lookup.answer(questions, rules, values)
        if has_expired.any():
            add_expiries(histories, keys, has_expired)
        decision = copies.expand(decide(copies.models, histories))

        cleared_rule, _, cleared_event = np.array(decision.cleared, np.int64).reshape(-1, 3).T
        cleared = _matches(cleared_event, cleared_rule, rules)
        matched = _matches(event[decision.is_notified], match_rule[decision.is_notified], rules)
        for state, found in ("cleared", cleared), ("matched", matched):
            if len(found.event):
                yield (told := self._told(events, sequences, state, found))
                if state == "matched" and self.settings.notify_cleared:
                    texts = events[KEY_COLUMN].take(found.event)
                    alarms.add(
                        keys[found.event], lookup.names(found.part, found.row), texts, told[ALERTS].flatten()
                    )
        after = decision.after.take(~decision.after.is_blank())
        own, is_timed = after.handles(), after.alarm != Alarm.OPEN
        of_rules = {
            "name": names[own],
            "owner": rules.owner[own],
            "handle": handle[own],
            "checksum": after.rule,
        }
        of_alarms = {"alarm": after.alarm * is_timed, "since": after.since * is_timed}
        added = records_of(after.key, seen=after.seen, told=after.told, **of_rules, **of_alarms)
        known = np.concatenate([resting, np.delete(known, decision.replaced), added])
        return known, np.append(changed, decision.after.key)

    def _alerts(self, records: Records, handles: I8) -> Alerts:
        rule = handles.astype(np.uint64) << _HALF | records["checksum"]
        queue = np.full(len(records), _QUEUE, np.uint32)
        alerts = Alerts.padded(records["key"], rule, queue, records["seen"].copy(), records["told"])
        if self.settings.event_time:
            alerts.alarm[:], alerts.since[:] = records["alarm"], records["since"]
        else:  # it may have been removed, and no timer would report these
            alerts.seen[records["alarm"] == Alarm.LASTING] = 0
        alerts.alarm[(alerts.seen > 0) & (alerts.alarm != Alarm.LASTING)] = (
            Alarm.OPEN * self.settings.notify_cleared
        )
        return alerts

    def _is_live(self, records: Records) -> Mask:
        is_live: Mask = records["seen"].astype(np.int64) + self.settings.newest_ttl_s >= seconds_of(
            self.at_us
        )
        at = np.flatnonzero(records["name"] != NEWEST)
        is_live[at] = self._policies.select(matters, self._alerts(records[at], np.zeros_like(at)), self._now)
        if self.settings.alarms_keep_newest and not is_live.all():
            alarmed = records["key"][at[is_live[at] & (records["seen"][at] > 0)]]
            is_live |= (records["name"] == NEWEST) & np.isin(records["key"], alarmed)
        return is_live

    def _times_us(self, events: pa.RecordBatch, figures: Counter[str]) -> I8:
        scale, rank = events[SCALE].to_numpy().view(np.uint64), events[TIME_RANK].to_numpy()
        found = times_us(scale, rank, self.settings.order_by or "", self._lookup.engine.schema, self.at_us)
        is_ordered = (scale != NO_SCALE) & (events[HASH].to_numpy() != NO_KEY)  # `in_order` counts the others
        if self.settings.hold_s is not None:  # for the other settings, a version is as good
            figures["without_order"] += int((is_ordered & (found == NO_RANK)).sum())
        return np.where(found == NO_RANK, self.at_us, found)

    def _told(self, events: pa.RecordBatch, sequences: I8, state: str, found: BatchMatches) -> pa.RecordBatch:
        told, starts = np.unique(found.event, return_index=True)
        items = self.details.of_matches(self._lookup.engine, found, {}).to_struct_array()
        shared = {*events.schema.names} & {*self.rows.schema.names} - {BUCKET}
        columns = {name: events[name].take(told) for name in shared}
        columns[ALERTS] = pa.ListArray.from_arrays(pa.array(np.append(starts, len(items)), pa.int32()), items)
        columns |= {SEQUENCE_COLUMN: pa.array(sequences[told]), STATE_COLUMN: pa.repeat(state, len(told))}
        return self.rows.of_columns(columns)

    def _values(self, buckets: I8, records: Records, alarms: OpenAlarms) -> pa.RecordBatch:
        """Return the rows of some buckets. An empty one is needed only to hide a row of an earlier run."""
        records = records[np.isin(buckets_of(records["key"]), buckets)]
        records = records[records["key"].argsort()]
        buckets = buckets if self.kept_runs else np.unique(buckets_of(records["key"]))
        values = split(records, buckets_of(records["key"]).searchsorted(buckets))
        return self.rows.of_columns(
            {
                BUCKET: pa.array(buckets),
                VALUE: values,
                OPEN: alarms.column(buckets, records[self._are_open(records)]),
            }
        )


def _matches(event: I8, rule: np.ndarray, rules: Found) -> BatchMatches:
    found = BatchMatches(event, rules.part[rule], rules.row[rule], rules.handle[rule], {})
    return found.where(np.lexsort((found.handle, event)))
