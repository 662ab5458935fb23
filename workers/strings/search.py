"""Evaluates all string predicates of a set of subscriptions together, by the arrays of `search_plan`.

The kernel confirms LIKE and words. Other candidates are tested here if their other needles were found too,
once per distinct string of a batch. An IP address is parsed once and looked up among the networks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterator
from functools import cache
from time import perf_counter_ns
from typing import Any
from weakref import WeakValueDictionary

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.base.deadline import OutOfTime
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.encoded import EncodedTest, compile_encoded
from pubsub_cluster.language.strings.reading import AS_WRITTEN
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.kernels._jit import OK, FixedSignature
from pubsub_cluster.workers.kernels.checks.instructions import TEXT_BYTES_PER_STEP
from pubsub_cluster.workers.kernels.parsing.names import Trie
from pubsub_cluster.workers.kernels.strings import bits as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.kernels.strings.candidates import TEXT_WORDS, SlowRows, add_results, list_tests
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.automata import folding, needle_stamps
from pubsub_cluster.workers.strings.cache import ONE_PASS_SIZE_BYTES_MAX, SEED, TextCache
from pubsub_cluster.workers.strings.relevance import skipped
from pubsub_cluster.workers.strings.search_plan import SearchPlan
from pubsub_cluster.workers.strings.sources import Selection
from pubsub_cluster.workers.strings.words import rewritten

NO_BITS: tuple[I4, I4] = frozen(np.zeros(0, np.int32)), frozen(np.zeros(0, np.int32))
CANDIDATE_STEPS = 10
_PAIRS_MIN = 4_096
_ROWS_KEPT = 64
_SORTED_TESTS_MIN = 256
_select_texts = FixedSignature(kernels.select_texts)
_find_bits = FixedSignature(kernels.find_bits)
_list_tests = FixedSignature(list_tests)
_add_results = FixedSignature(add_results)
_searches: WeakValueDictionary[int, TextSearch] = WeakValueDictionary()  # those with patterns


class _RowBuffers:
    """Room for the texts of one search: their `TextRows` columns, and those that Python must test."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.columns = tuple(np.empty(size, dtype) for dtype in ("i4", "i4", "i8", "i8"))
        row, group, number = (np.empty(2 * size, np.int32) for _ in range(3))
        self.slow = SlowRows(row, group, np.empty(4 * size, np.int64), number)
        self._views: dict[int, list[Any]] = {}

    def rows(self, count: int, data: U1) -> TextRows:
        """Return the first rows. Views are kept, because making them takes longer than searching a text."""
        views = self._views.get(count)
        if views is None:
            views = self._views[count] = [frozen(column[:count]) for column in self.columns]
        return TextRows._make((*views, data))


class TextSearch:
    """Searches texts for all predicates at once.

    Parameters
    ----------
    plan : SearchPlan
    predicate_of : callable
        Returns the predicate of a bit. It is called only for patterns that a text reaches.
    cache_bytes_max : int, optional

    Attributes
    ----------
    names : list of str
        Attributes that some predicate names.
    looks_at_all : bool
        Some predicate is on any attribute.
    """

    def __init__(
        self, plan: SearchPlan, predicate_of: Callable[[int], Predicate], cache_bytes_max: int | None = None
    ) -> None:
        self._reading, self.names, self.looks_at_all, groups, self._automata, self._networks, _ = plan
        self._is_rewritten = self._reading != AS_WRITTEN
        self._bits, self._rewriting_ns = plan.bits, 0
        self._predicate_of, pattern_stop = predicate_of, len(groups.like_start)
        self._groups = groups._replace(work=np.zeros(2 * pattern_stop, np.int64))
        self._tests: dict[int, EncodedTest] = {}
        if pattern_stop:
            # While these are held, `compile_encoded` returns them, with the states that RE2 has built.
            self._inherited = [other._tests for ref in _searches.valuerefs() if (other := ref())]
            _searches[id(self)] = self
        self._tests_ns: dict[int, int] = defaultdict(int)
        self._tested_stamps = np.zeros(pattern_stop, np.int64)
        self._group_of = {name: number for number, name in enumerate(self.names)}
        self._any_group = len(self.names) if self.looks_at_all else kernels.NO_GROUP
        self._stamps = needle_stamps(self._automata)
        self._output_max = int(groups.output_max.max())
        is_one_pass = not pattern_stop and not len(self._networks.bit)
        self._cache = TextCache(cache_bytes_max or (ONE_PASS_SIZE_BYTES_MAX if is_one_pass else None))
        self._use_out(np.empty(_PAIRS_MIN, np.int32), np.empty(_PAIRS_MIN, np.int32))
        self._buffers = _RowBuffers(_ROWS_KEPT)
        self._trie: Trie | None = None
        self._group_by_number: I4 = np.zeros(0, np.int32)

    @property
    def wanted_names(self) -> Container[str] | None:
        """The attributes to look at; None: all."""
        return None if self.looks_at_all else self._group_of

    def group_of(self, name: str) -> int:
        """Return the group of an attribute, -1 if no predicate names it."""
        return self._group_of.get(name, kernels.NO_GROUP)

    def spent(self) -> Spent:
        """Return the tests run so far, and their time by bit. All bits share the time of rewriting texts."""
        looked_at, read_bytes = self._groups.work.reshape(-1, 2).T
        bits = np.flatnonzero(looked_at)
        in_kernel = Spent.of_steps(
            int(looked_at.sum()),
            bits,
            CANDIDATE_STEPS * looked_at[bits] + read_bytes[bits] // TEXT_BYTES_PER_STEP,
        )
        parts = [in_kernel, Spent.of_times(self._tests_ns)]
        if self._rewriting_ns:
            count = len(self._bits)
            parts.append(Spent(0, self._bits.astype(np.int64), np.full(count, self._rewriting_ns / count)))
        return Spent.chained(parts)

    def find_flat(self, batch: EventBatch, flat: FlatBatch, selection: Selection | None) -> tuple[I4, I4]:
        """As `find`, for the texts of scanned rows; valid until the next call."""
        names = batch.names
        if names.trie is not self._trie:
            self._group_by_number = names.positions_of(self.names)
            self._trie = names.trie
        group_of, buffers = self._group_by_number, self._buffers
        wants_all = self.looks_at_all and (selection is None or selection.needs_any_attribute)
        count = _select_texts.call(flat[1:8], group_of, wants_all, buffers.columns)
        if count > buffers.size:
            buffers = _RowBuffers(count)
            _select_texts.call(flat[1:8], group_of, wants_all, buffers.columns)
        if not count:
            return NO_BITS
        rows = buffers.rows(count, flat.data)
        if self._is_rewritten and selection is None and batch.event_count == 1:
            rows = self._rewritten(rows)  # keeping it for the delta would add a tenth to every event
        elif self._is_rewritten:
            batch.rewritten = batch.rewritten or {}
            rows = self._rewritten_once(rows, selection, batch.rewritten)
        elif selection is not None:
            rows = selection.of(rows)
        return self._find(rows, buffers, selection)

    def find(self, rows: TextRows, selection: Selection | None = None) -> tuple[I4, I4]:
        """Return read-only (event int32[], bit int32[]) for every bit that a selected text sets.

        Repeats are possible, and negative bits, which mean nothing.
        """
        rows = self._rewritten(rows if selection is None else selection.of(rows))
        event, bit = self._find(rows, _RowBuffers(len(rows.event)), selection)
        return frozen(event.copy()), frozen(bit.copy())

    def _rewritten_once(self, rows: TextRows, selection: Selection | None, known: dict[Any, Any]) -> TextRows:
        """Return the selected texts rewritten; `known` has what other searches made of the same batch."""
        key = self._reading, rows.start.tobytes(), rows.stop.tobytes()
        if key in known:
            rows = TextRows(rows.event, rows.group, *known[key])
            return rows if selection is None else selection.of(rows)
        if selection is not None:
            return self._rewritten_once(selection.of(rows), None, known)
        found = self._rewritten(rows)
        if found.start is not rows.start:  # unchanged texts are in buffers that the next search refills
            known[key] = found[2:]
        return found

    def _rewritten(self, rows: TextRows) -> TextRows:
        if not self._is_rewritten or not len(rows.event):
            return rows
        started_ns = perf_counter_ns()
        try:
            return rewritten(rows, self._reading)
        finally:  # also when time is up
            self._rewriting_ns += perf_counter_ns() - started_ns

    def _find(self, rows: TextRows, buffers: _RowBuffers, selection: Selection | None) -> tuple[I4, I4]:
        any_group = (
            self._any_group if selection is None or selection.needs_any_attribute else kernels.NO_GROUP
        )
        slow = self._stamps, *buffers.slow[:3]
        row, turn, count, slow_count = 0, 0, 0, 0
        while True:
            scalars = (row, turn, count, slow_count, any_group, SEED)
            status, row, turn, count, slow_count = _find_bits.call(
                rows, self._groups, self._automata, folding(), self._cache.table, scalars, self._out, slow
            )
            if status == OK:
                break
            self._make_room(count, self._output_max, int(rows.stop[row] - rows.start[row]))
        if slow_count:
            count = self._test(rows, buffers.slow, int(slow_count), count)
        return self._found[0][:count], self._found[1][:count]

    def _use_out(self, event: I4, bit: I4) -> None:
        self._out, self._found = (event, bit), (frozen(event), frozen(bit))

    def _make_room(self, count: int, bit_count: int, text_bytes: int) -> None:
        """Enlarge the output, which has `count` pairs, or else the cache, for one more text."""
        if count + bit_count > len(self._out[0]):
            extra = np.empty(len(self._out[0]) + bit_count, np.int32)
            self._use_out(np.concatenate((self._out[0], extra)), np.concatenate((self._out[1], extra)))
        else:
            self._cache.reserve(1, text_bytes, bit_count)

    def _test(self, rows: TextRows, slow: SlowRows, slow_count: int, count: int) -> int:
        """Test candidates and look up networks, once per distinct string; return the new `count`."""
        listed = np.empty(TEXT_WORDS * slow_count, np.int64)
        numbers, bits = np.empty(count, np.int32), np.empty(count, np.int32)
        out = np.empty(2 << slow_count.bit_length(), np.int32), listed, numbers, bits
        stamps = self._tested_stamps, self._cache.table.state
        text_count, test_count = _list_tests.call(rows, slow, (slow_count, SEED), self._out[1], stamps, out)
        data, words = rows.data.data, listed[: TEXT_WORDS * text_count].tolist()
        spans = zip(words[0::TEXT_WORDS], words[1::TEXT_WORDS], strict=True)
        texts = [data[start:stop].tobytes() for start, stop in spans]
        found: list[int] = []  # the number of a text, then a bit that it sets, and so on
        if len(self._networks.bit):
            has_networks = self._groups.is_slow.item
            for number, group in enumerate(words[2::TEXT_WORDS]):
                for bit in self._networks.bits_of(group, texts[number]) if has_networks(group) else ():
                    found += number, bit
        waiting = _in_testing_order(numbers[:test_count], bits[:test_count])
        if is_unused := skipped.get():
            is_needed = cache(lambda bit: not is_unused(self._predicate_of(bit)))
            waiting = iter([test for test in waiting if is_needed(test[1])])  # before any test is timed
        tests, tests_ns, last_ns = self._tests, self._tests_ns, perf_counter_ns()
        try:
            for number, bit in waiting:
                if bit not in tests:
                    tests[bit] = compile_encoded(self._predicate_of(bit), is_rewritten=True)
                    last_ns = perf_counter_ns()  # compiling is not a cost of each event
                if tests[bit](texts[number]):
                    found += number, bit
                now_ns = perf_counter_ns()
                tests_ns[bit] += now_ns - last_ns
                last_ns = now_ns
        except OutOfTime:
            # Cache the texts that are complete, so that batches of recurring strings stop being slow.
            complete_count = min([number, *(later for later, _ in waiting)])
            self._add_results(rows, slow, (slow_count, count, complete_count), found)
            raise
        return self._add_results(rows, slow, (slow_count, count, text_count), found)

    def _add_results(
        self, rows: TextRows, slow: SlowRows, counts: tuple[int, int, int], found: list[int]
    ) -> int:
        at, (slow_count, count, text_count) = 0, counts
        results = (
            np.array(found, np.int32),
            np.empty(text_count, np.int32),
            np.empty(len(found) // 2, np.int32),
        )
        while True:
            scalars = at, slow_count, count, SEED
            status, at, count, bit_count = _add_results.call(
                rows, slow, scalars, results, self._groups.known_max, self._cache.table, self._out
            )
            if status == OK:
                return int(count)
            self._make_room(count, bit_count, int(rows.stop[slow.row[at]] - rows.start[slow.row[at]]))


def _in_testing_order(numbers: I4, bits: I4) -> Iterator[tuple[int, int]]:
    """Return the (text, bit) pairs pattern by pattern, which keeps a pattern's states in the CPU's cache.

    They are sorted within runs of texts (0, 1 to 3, 4 to 15 and so on), so that a search that is interrupted
    has completed some texts.
    """
    if len(bits) >= _SORTED_TESTS_MIN:
        run = (np.frexp(numbers)[1] + 1) >> 1
        order = (run.astype(np.int64) << 32 | bits).argsort()
        numbers, bits = numbers.take(order), bits.take(order)
    return zip(numbers.tolist(), bits.tolist(), strict=True)
