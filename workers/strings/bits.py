"""Evaluates the predicates that labels cannot decide, giving one *bit* per predicate and event.

String predicates are searched together and cached (see `search`). A comparison of two attributes holds if any
pair of their values of the same kind satisfies it; booleans support only equality and inequality.

A bit is set if any value satisfies the predicate. A negated literal reads its complement.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.strings.match import comparable
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.values import number_of_key
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch, TextEntries
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.strings import bits as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.search import NO_BITS, TextSearch

_BITS_KEPT = 256
_arrange_bits = FixedSignature(kernels.arrange_bits)


class TextBits:
    """Evaluates bit predicates over batches.

    Parameters
    ----------
    predicates : sequence of Predicate
        Kinds TEXT and COMPARE; the position is the bit.
    """

    def __init__(self, predicates: Sequence[Predicate]) -> None:
        self.bit_count = len(predicates)
        texts: dict[Reading, list[tuple[int, Predicate]]] = {}
        self._comparisons: list[tuple[int, Predicate]] = []
        for bit, predicate in enumerate(predicates):
            if predicate.kind == PredicateKind.COMPARE:
                self._comparisons.append((bit, predicate))
            else:
                texts.setdefault(reading_of(predicate), []).append((bit, predicate))
        self._compared = {str(name) for _, each in self._comparisons for name in (each.attribute, each.other)}
        self._searches = list(map(TextSearch, texts.values()))
        self._seen = np.zeros(self.bit_count, np.int64)
        self._stamp = 1
        self._one_out = np.zeros(2, np.int64), np.empty(_BITS_KEPT, np.int32)
        self._one_bits = frozen(self._one_out[0]), frozen(self._one_out[1])

    def evaluate(self, raw: RawBatch) -> tuple[I8, I4]:
        """Return the set bits of every event, read-only and valid until the next call.

        Returns
        -------
        bit_start : int64[n+1]
        bit : int32[]
            Distinct within an event, in no particular order. May have unused items at the end.
        """
        parts = []
        for search in self._searches:
            names = search.wanted_names
            for name, entries in raw.attributes.items():
                if entries.texts is not None and (names is None or name in names):
                    parts.append(search.find(_rows_of(entries.texts, search.group_of(name))))
        attributes = _ranked_exactly(raw, self._compared) if raw.wide else raw.attributes
        return self._arranged(raw.event_count, parts, lambda name: attributes.get(name, AttributeEntries()))

    def evaluate_batch(self, batch: EventBatch) -> tuple[I8, I4]:
        """As `evaluate`; values by attribute are asked for only when attributes are compared."""
        parts = []
        for search in self._searches:
            if batch.flat is not None:
                parts.append(search.find_flat(batch.flat, batch.names))
            else:
                for name, texts in batch.named_texts(search.wanted_names):
                    parts.append(search.find(_rows_of(texts, search.group_of(name))))
        return self._arranged(batch.event_count, parts, batch.entries_of)

    def _arranged(
        self, event_count: int, parts: list[tuple[I4, I4]], entries_of: Callable[[str], AttributeEntries]
    ) -> tuple[I8, I4]:
        for bit, predicate in self._comparisons:
            left, right = entries_of(str(predicate.attribute)), entries_of(str(predicate.other))
            events = compared_events(
                left, right, predicate.text_operator, predicate.ignore_case, predicate.ignore_accents
            )
            parts.append((frozen(events), frozen(np.full(len(events), bit, np.int32))))
        if len(parts) == 1:
            pairs = parts[0]
        else:
            event, value = (frozen(np.concatenate(column)) for column in zip(NO_BITS, *parts, strict=True))
            pairs = event, value
        stamp, self._stamp = self._stamp, self._stamp + event_count
        if event_count == 1 and len(pairs[1]) <= _BITS_KEPT:
            _arrange_bits.call(pairs, self._seen, stamp, *self._one_out)
            return self._one_bits
        bit_start, bits = np.empty(event_count + 1, np.int64), np.empty(len(pairs[1]), np.int32)
        kept = _arrange_bits.call(pairs, self._seen, stamp, bit_start, bits)
        return frozen(bit_start), frozen(bits[:kept])


def _ranked_exactly(raw: RawBatch, names: set[str]) -> dict[str, AttributeEntries]:
    """Replace the numbers of some attributes by their ranks, since keys round wide integers."""
    exact = []
    for name in names & raw.attributes.keys():
        if (numbers := raw.attributes[name].numbers) is not None:
            values = list(map(number_of_key, numbers.whole.tolist(), numbers.part.tolist()))
            for row, value in raw.wide_rows(name).items():
                values[row] = value
            exact.append((name, numbers, values))
    ordered = sorted(one for _, _, values in exact for one in values)  # wide integers may all have one hash
    attributes = dict(raw.attributes)
    for name, numbers, values in exact:
        whole = np.array([bisect_left(ordered, value) for value in values], np.int64)
        ranks = numbers._replace(whole=whole, part=np.zeros(len(whole)))
        attributes[name] = attributes[name]._replace(numbers=ranks)
    return attributes


def _rows_of(texts: TextEntries, group: int) -> TextRows:
    return TextRows(
        kernel_input(texts.event, np.int32),
        frozen(np.full(len(texts.event), group, np.int32)),
        kernel_input(texts.start, np.int64),
        kernel_input(texts.end, np.int64),
        kernel_input(texts.data, np.uint8),
    )


def compared_events(
    left: AttributeEntries,
    right: AttributeEntries,
    operator: str,
    ignore_case: bool = False,
    ignore_accents: bool = False,
) -> I4:
    """Return the events for which a COMPARE predicate holds; an event may occur several times.

    Some value of `left` must compare with some value of `right`, within a kind. That needs no look at
    all pairs: order is decided by the least and the greatest value of each event, equality by an
    intersection, and ``!=`` fails only where both sides have one and the same value.
    """
    parts = [np.zeros(0, np.int32)]
    if left.numbers is not None and right.numbers is not None:
        x, y = left.numbers, right.numbers
        rank = _number_ranks(np.concatenate((x.whole, y.whole)), np.concatenate((x.part, y.part)))
        parts.append(_compared(x.event, y.event, rank, operator))
    if left.booleans is not None and right.booleans is not None and operator in ("=", "!="):
        one, two = left.booleans, right.booleans
        rank = (np.concatenate((one.value, two.value)) != 0).astype(np.int64)
        parts.append(_compared(one.event, two.event, rank, operator))
    if left.texts is not None and right.texts is not None:
        values = [_text(texts, row) for texts in (left.texts, right.texts) for row in range(len(texts.event))]
        if ignore_case or ignore_accents:
            values = [comparable(text.decode(), ignore_case, ignore_accents).encode() for text in values]
        number = {text: rank for rank, text in enumerate(sorted(set(values)))}
        rank = np.array([number[text] for text in values], np.int64)
        parts.append(_compared(left.texts.event, right.texts.event, rank, operator))
    return np.concatenate(parts)


def _number_ranks(whole: I8, part: npt.NDArray[np.float64]) -> I8:
    """Return the dense rank of each number key."""
    order = np.lexsort((part, whole))
    new = np.ones(len(order), np.int64)
    in_order = whole[order], part[order]  # compared, not subtracted: infinities are values
    new[1:] = (in_order[0][1:] != in_order[0][:-1]) | (in_order[1][1:] != in_order[1][:-1])
    rank = np.empty(len(order), np.int64)
    rank[order] = np.cumsum(new) - 1
    return rank


def _compared(left_event: I4, right_event: I4, rank: I8, operator: str) -> I4:
    """Return the events in which some left rank compares with some right one; left ranks come first."""
    split = len(left_event)
    if operator == "=":
        scale = int(rank.max(initial=0)) + 1
        keys = np.intersect1d(
            left_event * np.int64(scale) + rank[:split], right_event * np.int64(scale) + rank[split:]
        )
        return np.unique(keys // scale).astype(np.int32)
    events = np.intersect1d(left_event, right_event)
    if not len(events):
        return events.astype(np.int32)
    (least, greatest), (right_least, right_greatest) = (
        _extremes(left_event, rank[:split], events),
        _extremes(right_event, rank[split:], events),
    )
    holds = {
        "<": least < right_greatest,
        "<=": least <= right_greatest,
        ">": greatest > right_least,
        ">=": greatest >= right_least,
        "!=": (least != greatest) | (right_least != right_greatest) | (least != right_least),
    }[operator]
    found: I4 = events[holds].astype(np.int32)
    return found


def _extremes(event: I4, rank: I8, events: I4) -> tuple[I8, I8]:
    """Return the least and the greatest rank in each of `events`; `event` is sorted."""
    start = np.searchsorted(event, events, "left")
    stop = np.searchsorted(event, events, "right")
    bounds = np.stack((start, stop), axis=1).reshape(-1)
    padded = np.append(rank, 0)
    return np.minimum.reduceat(padded, bounds)[::2], np.maximum.reduceat(padded, bounds)[::2]


def _text(texts: TextEntries, row: int) -> bytes:
    return texts.data[texts.start[row] : texts.end[row]].tobytes()
