"""Packs the alerts of keys into compact bytes. The bytes are stored, so their meaning must not change.

A *pack* holds some alerts of one key, as a MessagePack array to which later formats can append. The alerts of
one event and queue differ only in their rules and in the low bits of their sequences, so they form a *run*,
which stores the other fields once. A pack has either no alarms, or only alarms with the same note.
"""

import struct
from collections.abc import Iterator, Sequence
from itertools import count as count_up
from itertools import pairwise
from typing import NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.alerts.columns import NO_ALERTS, Alerts
from pubsub_cluster.alerts.transitions import Alarm
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import lengths_of, run_starts, with_end

PACK_ALERTS_MAX = 2_048
SORTED_ALERTS_MIN = 64  # a run is compared with matches several times faster if its rules ascend, as these do
_RUN = np.dtype([("count", "<u2"), ("queue", "<u4"), ("seen", "<u4"), ("told", "<i8"), ("high", "<u4")])
_ALERT = np.dtype([("rule", "<u8"), ("low", "<u2")])
_ALARM = np.dtype([("alarm", "i1"), ("since", "<i8")])  # one for each run
_iter_runs, _iter_alarms = struct.Struct("<HIIqI").iter_unpack, struct.Struct("<bq").iter_unpack
_LOW_BITS = 16
_WITH_ALARMS = 0x94  # the first byte of an array of four
_FRAME_SIZE_BYTES = 16
ALERT_SIZE_BYTES = _ALERT.itemsize


class _Pack(msgspec.Struct, array_like=True, gc=False):
    runs: bytes
    alerts: bytes
    alarms: bytes = b""
    note: bytes = b""


_encode, _decode = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(_Pack).decode


class Packs(NamedTuple):
    """Packs, each with its key."""

    keys: Sequence[int] = ()
    values: Sequence[bytes] = ()

    @property
    def size_bytes(self) -> int:
        """The size of the values."""
        return sum(map(len, self.values))


def pack(alerts: Alerts) -> Packs:
    """Pack the alerts that are not blank."""
    if (is_blank := alerts.is_blank()).any():
        alerts = alerts.take(~is_blank)
    if not (count := np.count_nonzero(alerts.alarm)) or count == alerts.size:
        return _pack(alerts, bool(count))
    plain, alarms = _pack(alerts.take(alerts.alarm == 0), False), _pack(alerts.take(alerts.alarm != 0), True)
    return Packs([*plain.keys, *alarms.keys], [*plain.values, *alarms.values])


def _pack(alerts: Alerts, are_alarms: bool) -> Packs:
    if not (size := alerts.size):
        return Packs()
    shared: list[np.ndarray] = [alerts.key]
    alike: list[np.ndarray] = [alerts.queue, alerts.seen, alerts.told]
    if are_alarms:
        shared.append(
            np.fromiter(map(dict[bytes, int]().setdefault, alerts.note, count_up()), np.int64, size)
        )
        alike += alerts.alarm, alerts.since
    if len(starts := run_starts(*shared, *alike)) > 1 or size >= SORTED_ALERTS_MIN:
        # New alerts come in long runs, so it sorts those and not each alert.
        ranks = np.lexsort([one[starts] for one in (*shared, *alike)][::-1])
        counts = lengths_of(with_end(starts, size))[ranks]
        order = (starts[ranks] - counts.cumsum() + counts).repeat(counts) + np.arange(size)
        alerts = alerts.take(order := _by_rule(alerts, order, [*shared, *alike]))
        shared, alike = [one[order] for one in shared], [one[order] for one in alike]
        starts = run_starts(*shared)
    if size > PACK_ALERTS_MAX:
        places = np.arange(size) - starts.repeat(lengths_of(with_end(starts, size)))
        shared.append((places // PACK_ALERTS_MAX).view(np.uint64))
        starts = run_starts(*shared)
    high = alerts.sequence >> _LOW_BITS
    firsts = run_starts(*shared, *alike, high)
    runs, own = np.empty(len(firsts), _RUN), np.empty(size, _ALERT)
    runs["count"], runs["queue"] = lengths_of(with_end(firsts, size)), alerts.queue[firsts]
    runs["seen"], runs["told"], runs["high"] = alerts.seen[firsts], alerts.told[firsts], high[firsts]
    own["rule"], own["low"] = alerts.rule, alerts.sequence
    parts = [_cut(runs, cuts := firsts.searchsorted(starts)), _cut(own, starts)]
    if are_alarms:
        alarms = np.empty(len(firsts), _ALARM)
        alarms["alarm"], alarms["since"] = alerts.alarm[firsts], alerts.since[firsts]
        parts += _cut(alarms, cuts), alerts.note[starts].tolist()
    return Packs(alerts.key[starts].tolist(), list(map(_encode, zip(*parts, strict=True))))


def _by_rule(alerts: Alerts, order: I8, alike: list[np.ndarray]) -> I8:
    """Sort each long run of an order by rule."""
    if alerts.size < SORTED_ALERTS_MIN:
        return order
    bounds = with_end(run_starts(*[one[order] for one in alike]), alerts.size)
    for at in (lengths_of(bounds) >= SORTED_ALERTS_MIN).nonzero()[0].tolist():
        own = order[bounds[at] : bounds[at + 1]]
        own[:] = own[alerts.rule[own].argsort()]
    return order


class Runs(NamedTuple):
    """The alerts of some packs, with what a run shares only once.

    Attributes
    ----------
    shared : Alerts
        One for each run, without a rule and the low bits of a sequence; `counts` has their lengths.
    rules, lows : uint64[n], uint16[n]
    run_bounds, pack_bounds : int64
        Where the alerts of each run and of each pack begin and end.
    """

    packs: Packs
    shared: Alerts
    counts: I8
    rules: U8
    lows: np.ndarray
    run_bounds: I8
    pack_bounds: I8

    @classmethod
    def of(cls, packs: Packs) -> Runs:
        """Decode packs."""
        parts = list(map(_decode, packs.values))
        runs = np.frombuffer(b"".join([one.runs for one in parts]), _RUN)
        own = np.frombuffer(b"".join([one.alerts for one in parts]), _ALERT)
        run_counts = np.array([len(one.runs) for one in parts], np.int64) // _RUN.itemsize
        shared = Alerts.padded(
            np.array(packs.keys, np.uint64).repeat(run_counts),
            np.zeros(len(runs), np.uint64),
            runs["queue"].copy(),
            runs["seen"].copy(),
            runs["told"].copy(),
            runs["high"].astype(np.int64) << _LOW_BITS,
        )
        if any([one.alarms for one in parts]):
            filled = [one.alarms or bytes(len(one.runs) // _RUN.itemsize * _ALARM.itemsize) for one in parts]
            alarms = np.frombuffer(b"".join(filled), _ALARM)
            notes = np.array([one.note for one in parts], np.object_).repeat(run_counts)
            shared = shared._replace(alarm=alarms["alarm"].copy(), since=alarms["since"].copy(), note=notes)
        counts, bounds = runs["count"].astype(np.int64), _bounds(runs["count"])
        return cls(packs, shared, counts, own["rule"], own["low"], bounds, bounds[_bounds(run_counts)])

    def alerts(self) -> Alerts:
        """Return all alerts."""
        shared = self.shared
        if shared.size < len(self.rules):
            shared = Alerts._make([column.repeat(self.counts) for column in shared])
        return shared._replace(rule=self.rules.copy(), sequence=shared.sequence | self.lows)

    def part(self, at: I8) -> Runs:
        """Return some of the alerts, given ascending, without their packs."""
        counts = lengths_of(at.searchsorted(self.run_bounds))
        kept = counts.nonzero()[0]
        bounds = _bounds(counts[kept])
        return Runs(
            Packs(), self.shared.take(kept), counts[kept], self.rules[at], self.lows[at], bounds, bounds[:1]
        )

    def runs_of(self, at: I8) -> I8:
        """Return the run of each of some alerts."""
        return self.run_bounds[1:].searchsorted(at, "right")

    def take(self, at: I8) -> Alerts:
        """Return some of the alerts."""
        shared = self.shared.take(self.runs_of(at))
        return shared._replace(rule=self.rules[at], sequence=shared.sequence | self.lows[at])


def _bounds(counts: np.ndarray) -> I8:
    bounds = np.zeros(len(counts) + 1, np.int64)
    counts.cumsum(out=bounds[1:])
    return bounds


def unpack(packs: Packs) -> Alerts:
    """Return the alerts, in the order of their packs."""
    return Runs.of(packs).alerts() if packs.values else NO_ALERTS


def without(value: bytes, gone: I8) -> bytes:
    """Return a pack without some of its alerts, of which it must have more."""
    one = _decode(value)
    runs = np.frombuffer(one.runs, _RUN).copy()
    counts = runs["count"].astype(np.int64)
    runs["count"] = counts - np.bincount(counts.cumsum().searchsorted(gone, "right"), minlength=len(runs))
    is_kept, stays = runs["count"] > 0, np.ones(len(one.alerts) // ALERT_SIZE_BYTES, np.bool_)
    stays[gone] = False
    parts = [runs[is_kept].tobytes(), np.frombuffer(one.alerts, f"V{ALERT_SIZE_BYTES}")[stays].tobytes()]
    if one.alarms:
        parts += np.frombuffer(one.alarms, _ALARM)[is_kept].tobytes(), one.note
    return _encode(parts)


def has_alarms(value: bytes) -> bool:
    """Return whether a pack is one of alarms."""
    return value[0] == _WITH_ALARMS


def alarms_of(values: Sequence[bytes]) -> Iterator[tuple[int, int, int, int]]:
    """Yield the index of a pack, a queue, an `Alerts.alarm` of it, and when its earliest wait began."""
    for at in [at for at, value in enumerate(values) if value[0] == _WITH_ALARMS]:
        one, found = _decode(values[at]), dict[tuple[int, int], int]()
        for run, (alarm, since) in zip(_iter_runs(one.runs), _iter_alarms(one.alarms), strict=True):
            _, queue, _, told, _ = run
            began = told if alarm == Alarm.COOLING else since
            found[queue, alarm] = min(began, found.get((queue, alarm), began))
        for (queue, alarm), began in found.items():
            if alarm not in (Alarm.LASTING, Alarm.RESTING):  # nothing looks for these but their key's events
                yield at, queue, alarm, began


def alarms_size_bytes(count: int, note_size_bytes: int) -> int:
    """Return the most that so many alarms of one key and note take, if each pack has a checksum."""
    pack_count = -(-count // PACK_ALERTS_MAX)
    own_bytes = _RUN.itemsize + _ALERT.itemsize + _ALARM.itemsize
    return pack_count * (note_size_bytes + _FRAME_SIZE_BYTES) + count * own_bytes


def alert_counts(values: Sequence[bytes]) -> dict[int, int]:
    """Return the number of alerts in some packs, by queue."""
    runs = np.frombuffer(b"".join([_decode(one).runs for one in values]), _RUN)
    counts: dict[int, int] = {}
    for queue, count in zip(runs["queue"].tolist(), runs["count"].tolist(), strict=True):
        counts[queue] = counts.get(queue, 0) + count
    return counts


def _cut(records: np.ndarray, starts: np.ndarray) -> list[bytes]:
    data = records.tobytes()
    return [data[start:stop] for start, stop in pairwise([*(starts * records.itemsize).tolist(), len(data)])]
