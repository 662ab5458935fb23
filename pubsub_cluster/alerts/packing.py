"""Packs the pairs of keys into bytes. The bytes are stored, so their meaning must not change.

A *pack* has some pairs of one key, as a MessagePack array to which later formats can append. The pairs of one
event and queue differ only in their rules and the low bits of their sequences, so a *run* has the rest once.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.alerts.pairs import NO_PAIRS, Pairs
from pubsub_cluster.base.grouping import lengths_of, run_starts, with_end

PACK_PAIRS_MAX = 2_048
_RUN = np.dtype([("count", "<u2"), ("queue", "<u4"), ("seen", "<u4"), ("told", "<i8"), ("high", "<u4")])
_PAIR = np.dtype([("rule", "<u8"), ("low", "<u2")])
_LOW_BITS = 16
PAIR_SIZE_BYTES = _PAIR.itemsize


class _Pack(msgspec.Struct, array_like=True, gc=False):
    runs: bytes
    pairs: bytes


_encode, _decode = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(_Pack).decode


class Packs(NamedTuple):
    """Packs, each with its key."""

    keys: Sequence[int] = ()
    values: Sequence[bytes] = ()

    @property
    def size_bytes(self) -> int:
        """The size of the values."""
        return sum(map(len, self.values))


def pack(pairs: Pairs) -> Packs:
    """Pack the pairs that are not blank, by ascending key."""
    if (is_blank := pairs.is_blank()).any():
        pairs = pairs.take(~is_blank)
    if not (size := pairs.size):
        return Packs()
    if len(starts := run_starts(pairs.key, pairs.queue, pairs.seen, pairs.told)) > 1:
        pairs = pairs.take(np.lexsort((pairs.told, pairs.seen, pairs.queue, pairs.key)))
        starts = run_starts(pairs.key)
    shared = [pairs.key]
    if size > PACK_PAIRS_MAX:
        places = np.arange(size) - starts.repeat(lengths_of(with_end(starts, size)))
        shared.append((places // PACK_PAIRS_MAX).view(np.uint64))
        starts = run_starts(*shared)
    high = pairs.sequence >> _LOW_BITS
    firsts = run_starts(*shared, pairs.queue, pairs.seen, pairs.told, high)
    runs, own = np.empty(len(firsts), _RUN), np.empty(size, _PAIR)
    runs["count"], runs["queue"] = lengths_of(with_end(firsts, size)), pairs.queue[firsts]
    runs["seen"], runs["told"], runs["high"] = pairs.seen[firsts], pairs.told[firsts], high[firsts]
    own["rule"], own["low"] = pairs.rule, pairs.sequence
    parts = zip(_cut(runs, firsts.searchsorted(starts)), _cut(own, starts), strict=True)
    return Packs(pairs.key[starts].tolist(), list(map(_encode, parts)))


def unpack(packs: Packs) -> Pairs:
    """Return the pairs, in the order of their packs."""
    if not packs.values:
        return NO_PAIRS
    parts = list(map(_decode, packs.values))
    runs = np.frombuffer(b"".join([one.runs for one in parts]), _RUN)
    own, counts = np.frombuffer(b"".join([one.pairs for one in parts]), _PAIR), runs["count"].astype(np.int64)
    return Pairs(
        np.array(packs.keys, np.uint64).repeat([len(one.pairs) // PAIR_SIZE_BYTES for one in parts]),
        own["rule"].copy(),
        runs["queue"].repeat(counts),
        runs["seen"].repeat(counts),
        runs["told"].repeat(counts),
        (runs["high"].astype(np.int64) << _LOW_BITS).repeat(counts) | own["low"],
    )


def pair_counts(values: Sequence[bytes]) -> dict[int, int]:
    """Return the number of pairs in some packs, by queue."""
    runs = np.frombuffer(b"".join([_decode(one).runs for one in values]), _RUN)
    counts: dict[int, int] = {}
    for queue, count in zip(runs["queue"].tolist(), runs["count"].tolist(), strict=True):
        counts[queue] = counts.get(queue, 0) + count
    return counts


def _cut(records: np.ndarray, starts: np.ndarray) -> list[bytes]:
    data = records.tobytes()
    return [data[start:stop] for start, stop in pairwise([*(starts * records.itemsize).tolist(), len(data)])]
