"""Evaluates the predicates that labels cannot decide, giving one *bit* per predicate and event.

String predicates are searched together (see `search` and `words`); `comparisons` compares two attributes.

A bit is set if any value satisfies the predicate. A negated literal reads its complement.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.tenants import SHARED
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.strings.word_patterns import has_signs
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, TextEntries
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.strings import bits as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.attributes import NO_BITS, Search
from pubsub_cluster.workers.strings.comparisons import Comparisons
from pubsub_cluster.workers.strings.hits import gathered, joined
from pubsub_cluster.workers.strings.search import TextSearch
from pubsub_cluster.workers.strings.search_plan import SearchPlan, plan_search
from pubsub_cluster.workers.strings.sources import Needed, Selection, Sources, mask_of, number_sources
from pubsub_cluster.workers.strings.words.plan import WordPlan, plan_words
from pubsub_cluster.workers.strings.words.search import WordSearch

OWN_SEARCH_PATTERNS_MIN, OWN_SEARCHES_MAX = 4, 8
"""Each search has a cache, and takes a call in a batch of several tenants, so their number is limited."""

_BITS_KEPT = 1_024
_arrange_bits = FixedSignature(kernels.arrange_bits)


class BitsPlan(NamedTuple):
    """The searches for the string predicates, by reading and tenant, and the bits that are comparisons."""

    searches: list[SearchPlan | WordPlan]
    compared: dict[int, int]  # the tenant of each
    sources: Sources

    @classmethod
    def from_lists(cls, fields: list[Any]) -> BitsPlan:
        """Return a plan whose tuples have been decoded as lists."""
        searches, compared, sources = fields
        plans = [(WordPlan if Reading(*one[0]).by_words else SearchPlan).from_lists(one) for one in searches]
        return cls(plans, compared, Sources(*sources))


def plan_bits(
    predicates: Iterable[Predicate], triggers: Mapping[int, int] | None = None, tenants: Sequence[int] = ()
) -> BitsPlan:
    """Return the plan of `TextBits`; `triggers` as for `plan_search`.

    `tenants` has the key of the tenant of each bit, or `SHARED`. Those with the most patterns get searches
    of their own, which the gate closes to the events of others. Any division gives the same matches.
    """
    texts: dict[tuple[Reading, int], list[tuple[int, Predicate]]] = {}
    pattern_counts: Counter[tuple[Reading, int]] = Counter()
    compared = {}
    for bit, predicate in enumerate(predicates):
        tenant = tenants[bit] if tenants else SHARED
        if predicate.kind == PredicateKind.COMPARE:
            compared[bit] = tenant
            continue
        key = reading_of(predicate), tenant
        texts.setdefault(key, []).append((bit, predicate))
        if key[1] != SHARED:
            pattern_counts[key] += predicate.text_operator in ("matches", "like") or has_signs(predicate)
    for rank, (key, count) in enumerate(pattern_counts.most_common()):
        if rank >= OWN_SEARCHES_MAX or count < OWN_SEARCH_PATTERNS_MIN:
            texts.setdefault((key[0], SHARED), []).extend(texts.pop(key))
    # The first search pays for splitting a text, which must not make a few rules look costly.
    texts = dict(sorted(texts.items(), key=lambda each: -len(each[1])))
    searches = [
        plan_words(sorted(each), triggers) if reading.by_words else plan_search(sorted(each), triggers)
        for (reading, _), each in texts.items()
    ]
    bit_count = len(compared) + sum(map(len, texts.values()))
    return BitsPlan(
        searches, compared, number_sources([one[:3] for one in searches], texts.values(), bit_count)
    )


class TextBits:
    """Evaluates bit predicates over batches.

    Parameters
    ----------
    predicates : sequence of Predicate
        Kinds TEXT and COMPARE; the position is the bit.
    plan : BitsPlan, optional
        With it, a predicate is read only when it has to be tested in Python.
    cache_bytes_max : int, optional
        A lower limit than the usual one for each `TextCache`.
    gate : callable, optional
        Returns what each event needs. `evaluate_batch` may leave its other bits clear.
    """

    def __init__(
        self,
        predicates: Sequence[Predicate],
        plan: BitsPlan | None = None,
        cache_bytes_max: int | None = None,
        gate: Callable[[EventBatch], Needed | None] | None = None,
    ) -> None:
        self.bit_count = len(predicates)
        searches, compared, sources = plan or plan_bits(predicates)
        self._comparisons = Comparisons(compared, predicates) if compared else None
        self._searches = [
            WordSearch(each, predicates.__getitem__)
            if isinstance(each, WordPlan)
            else TextSearch(each, predicates.__getitem__, cache_bytes_max)
            for each in searches
        ]
        self._gate, self._places = gate if searches else None, sources.places
        self._masks = [
            mask_of(places[: None if search.looks_at_all else -1].tolist())
            for search, places in zip(searches, sources.places, strict=True)
        ]
        self._unselected: list[tuple[Search, Selection | None]] = [(one, None) for one in self._searches]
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

        Raises
        ------
        TooManyHits
            Only for several events.
        """
        found = (
            search.find(_rows_of(entries.texts, search.group_of(name)))
            for search in self._searches
            for name, entries in raw.attributes.items()
            if entries.texts is not None and (search.wanted_names is None or name in search.wanted_names)
        )
        parts = gathered(found, raw.event_count)
        if self._comparisons is not None:
            parts += self._comparisons.find_raw(raw)
        return self._arranged(raw.event_count, parts)

    def evaluate_batch(self, batch: EventBatch) -> tuple[I8, I4]:
        """As `evaluate`, for a batch in any form."""
        parts = []
        for search, selection in self._selected(batch):
            if batch.flat is not None:
                parts.append(search.find_flat(batch, batch.flat, selection))
            else:
                parts += gathered(_found_by_attribute(search, selection, batch), batch.event_count)
        if self._comparisons is not None:
            parts += self._comparisons.find(batch)
        return self._arranged(batch.event_count, parts)

    def spent(self) -> Spent:
        """Return the tests run so far, and their time by bit."""
        compared = [] if self._comparisons is None else [self._comparisons.spent()]
        return Spent.chained([*compared, *(search.spent() for search in self._searches)])

    def _selected(self, events: EventBatch) -> list[tuple[Search, Selection | None]]:
        """Return the searches that some event needs, with a selection unless all events need all groups."""
        needed = None if self._gate is None else self._gate(events)
        if needed is None:
            return self._unselected
        return [
            (search, Selection(needed, places) if mask & ~needed.by_all else None)
            for search, mask, places in zip(self._searches, self._masks, self._places, strict=True)
            if mask & needed.by_some
        ]

    def _arranged(self, event_count: int, parts: list[tuple[I4, I4]]) -> tuple[I8, I4]:
        pairs = joined(parts) if parts else NO_BITS
        stamp, self._stamp = self._stamp, self._stamp + event_count
        if event_count == 1 and len(pairs[1]) <= _BITS_KEPT:
            _arrange_bits.call(pairs, self._seen, stamp, *self._one_out)
            return self._one_bits
        bit_start, bits = np.empty(event_count + 1, np.int64), np.empty(len(pairs[1]), np.int32)
        kept = _arrange_bits.call(pairs, self._seen, stamp, bit_start, bits)
        return frozen(bit_start), frozen(bits[:kept])


def _found_by_attribute(
    search: Search, selection: Selection | None, batch: EventBatch
) -> Iterator[tuple[I4, I4]]:
    for name, texts in batch.named_texts(search.wanted_names):
        yield search.find(_rows_of(texts, search.group_of(name)), selection)


def _rows_of(texts: TextEntries, group: int) -> TextRows:
    return TextRows(
        kernel_input(texts.event, np.int32),
        frozen(np.full(len(texts.event), group, np.int32)),
        kernel_input(texts.start, np.int64),
        kernel_input(texts.end, np.int64),
        kernel_input(texts.data, np.uint8),
    )
