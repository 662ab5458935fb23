"""Evaluates all predicates on words that have one reading, by the arrays of `plan`."""

from collections import Counter
from collections.abc import Callable
from functools import cache
from time import perf_counter_ns
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1, with_room
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.limits import NEAR_TERMS_MAX
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.strings.encoded import compile_encoded
from pubsub_cluster.language.strings.needles import NEEDLE_LENGTH_MAX
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.kernels.words import phrases as kernels
from pubsub_cluster.workers.kernels.words.numbering import FULL
from pubsub_cluster.workers.kernels.words.proximity import BIT, OCCURRENCE_ITEMS, Places
from pubsub_cluster.workers.kernels.words.tokens import LIST_END, STAMP, VERSION_COUNT, Tokens, add_tokens
from pubsub_cluster.workers.spent import STEP_NS, Spent
from pubsub_cluster.workers.strings.attributes import CANDIDATE_STEPS, Search
from pubsub_cluster.workers.strings.automata import folding, needle_stamps
from pubsub_cluster.workers.strings.sources import Selection
from pubsub_cluster.workers.strings.words.plan import WordPlan, plan_words
from pubsub_cluster.workers.strings.words.table import SLICE_BYTES, WORD_TABLE, Numbered

STEP_NAME = "phrases and proximity"
STEPS_MIN = 1 << 22
"""Between two looks at the deadline. A text that needs more is searched again with more."""
OCCURRENCES_PER_TOKEN = 2
"""Bounds the memory for positions. Python tests a text in which phrases overlap more."""

_TOKENS_MIN, _TOKENS_KEPT_MAX, _LISTS_MIN = 1 << 10, 1 << 16, 1 << 10
_MISSING_KEPT = 1 << 10
_add_tokens = FixedSignature(add_tokens)
_find_phrases = FixedSignature(kernels.find_phrases)


class WordSearch(Search):
    """Searches texts for words. `predicate_of` returns a bit's predicate, if Python has to test it."""

    _epoch: int
    _tokens: Tokens
    _term_scratch: tuple[U1, I8, I4]

    def __init__(self, plan: WordPlan, predicate_of: Callable[[int], Predicate]) -> None:
        super().__init__(plan.names, plan.looks_at_all)
        self._reading, _, _, self._automata, self._phrases, self._bits = plan
        self._reading_ns, self._missing = 0, np.empty(_MISSING_KEPT, np.int32)
        self._test_of = cache(lambda bit: compile_encoded(predicate_of(bit)))
        self._tests_ns: Counter[int] = Counter()
        node_count = len(plan.phrases.flags)
        self._state = (
            np.zeros(node_count, np.int32),
            np.empty(node_count + 1, np.int32),
            np.empty((kernels.PHRASE_TERMS_MAX, 3), np.int64),
            np.zeros((len(plan.phrases.pattern_start), kernels.PATTERN_ITEMS), np.int64),
        )
        self._reserve(_TOKENS_MIN)
        self._forget_words(-1)

    def spent(self) -> Spent:
        """Return the tests of proximity so far, and their time by bit. All bits share that of reading."""
        tested = np.flatnonzero(self._scratch.pattern[:, kernels.TEST_COUNT])
        _, test_count, steps = self._scratch.pattern[tested].T
        bits = self._phrases.patterns[self._phrases.pattern_start[tested] + BIT].astype(np.int64)
        in_kernel = Spent.of_steps(int(test_count.sum()), bits, CANDIDATE_STEPS * test_count + steps)
        return Spent.chained(
            [in_kernel, Spent.of_times(self._tests_ns), Spent.shared(self._bits, self._reading_ns)]
        )

    def search(self, rows: TextRows, selection: Selection | None, batch: EventBatch | None) -> tuple[I4, I4]:
        """See `Search`."""
        known: dict[Any, Any] = {} if batch is None else batch.shared_texts()
        count, steps, any_group = 0, STEPS_MIN, self._any_group_for(selection)
        try:
            for part, size_bytes in _slices(rows if selection is None else selection.of(rows)):
                words = self._read(part, size_bytes, known)
                count, steps = self._find(part, words, count, steps, any_group)
        finally:
            if len(self._scratch.stream) > _TOKENS_KEPT_MAX:
                self._reserve(_TOKENS_MIN)
        return self._found[0][:count], self._found[1][:count]

    def _read(self, rows: TextRows, size_bytes: int, known: dict[Any, Any]) -> Numbered:
        with WORD_TABLE.lock:
            started_ns = perf_counter_ns()
            try:
                words = WORD_TABLE.numbered(rows[2:], size_bytes, self._reading, known)
                self._learn(words)
            finally:  # also when time is up
                self._reading_ns += perf_counter_ns() - started_ns
        return words

    def _learn(self, words: Numbered) -> None:
        """Add the tokens of the words that this search meets for the first time."""
        _, numbers, epoch = words
        if epoch != self._epoch:
            self._forget_words(epoch)
        if (stop := WORD_TABLE.number_stop) > len(self._tokens.of_word):
            self._tokens = self._tokens._replace(of_word=with_room(self._tokens.of_word, stop))
        missing = self._missing if len(numbers) <= _MISSING_KEPT else np.empty_like(numbers)
        while missing_count := _add_tokens.call(
            numbers,
            WORD_TABLE.analyses(self._reading),
            self._tokens,
            self._automata,
            folding(),
            self._term_scratch,
            missing,
        ):
            if missing_count == FULL:
                lists = with_room(self._tokens.lists, len(self._tokens.lists) + 1)
                self._tokens = self._tokens._replace(lists=lists)
                self._term_scratch = np.empty(4 * len(lists), np.uint8), *self._term_scratch[1:]
            else:
                WORD_TABLE.analyse(missing[:missing_count], self._reading)

    def _find(
        self, rows: TextRows, words: Numbered, count: int, steps: int, any_group: int
    ) -> tuple[int, int]:
        """Append the bits of some texts. Return the new `count` of pairs and the steps left."""
        texts, row, granted = (rows.event, rows.group, words[0], words[1]), 0, STEPS_MIN
        while True:
            before = row, count, steps, any_group
            status, row, count, steps, has_candidate = _find_phrases.call(
                texts, self._tokens, self._phrases, self._scratch, self._places, before, self._out
            )
            if has_candidate:
                self._test(rows, before[1], count)
            if status == kernels.DONE:
                return int(count), int(steps)
            if status == kernels.OUTPUT_FULL:
                self._grow_out(count, 0)
            elif status == kernels.STREAM_FULL:
                self._reserve(2 * max(len(self._scratch.stream), int(np.diff(words[0]).max())))
            else:
                steps = granted = 4 * granted if row == before[0] else granted
                check_deadline(STEP_NAME, steps * STEP_NS / 1e9)

    def _test(self, rows: TextRows, first: int, stop: int) -> None:
        """Decide the candidates among some pairs. Those that fail stay negative."""
        events, bits = self._out
        for at in (first + np.flatnonzero(bits[first:stop] < 0)).tolist():
            check_deadline(STEP_NAME)
            row, bit = events.item(at), ~bits.item(at)
            test, started_ns = self._test_of(bit), perf_counter_ns()
            holds = test(rows.data[rows.start[row] : rows.stop[row]].tobytes())
            events[at], bits[at] = rows.event[row], bit if holds else ~bit
            self._tests_ns[bit] += perf_counter_ns() - started_ns

    def _forget_words(self, epoch: int) -> None:
        lists = np.zeros(_LISTS_MIN, np.int64)
        lists[LIST_END] = STAMP + 1
        self._tokens = Tokens(np.zeros(0, np.int64), lists)
        # A term has at most one needle of each length from its start and its stem, with and without case.
        needles = np.empty(4 * NEEDLE_LENGTH_MAX, np.int32)
        self._term_scratch = np.empty(4 * _LISTS_MIN, np.uint8), needle_stamps(self._automata), needles
        self._epoch = epoch

    def _reserve(self, token_count: int) -> None:
        placed_count = token_count if len(self._phrases.patterns) else 0
        places = Places(
            np.empty((OCCURRENCES_PER_TOKEN * placed_count, OCCURRENCE_ITEMS), np.int64),
            np.zeros(OCCURRENCES_PER_TOKEN * placed_count // 64 + 1, np.uint64),
            np.empty((placed_count + 1, VERSION_COUNT), np.int32),
            np.empty(NEAR_TERMS_MAX, np.int64),
        )
        self._places, self._scratch = places, kernels.Scratch(*self._state, np.empty(token_count, np.int64))


def _slices(rows: TextRows) -> list[tuple[TextRows, int]]:
    """Return runs of texts with their sizes: at most `SLICE_BYTES`, or one text."""
    # For one event, NumPy's sum would take longer than the kernels.
    if (size_bytes := sum(rows.stop.tolist()) - sum(rows.start.tolist())) <= SLICE_BYTES:
        return [(rows, size_bytes)] if size_bytes else []
    before, first, found = np.append(0, (rows.stop - rows.start).cumsum()), 0, []
    while first < len(rows.event):
        stop = max(int(before.searchsorted(before[first] + SLICE_BYTES, "right")) - 1, first + 1)
        columns = (column[first:stop] for column in rows[:4])
        found.append((TextRows._make((*columns, rows.data)), int(before[stop] - before[first])))
        first = stop
    return found


def warm_up_words() -> None:
    """Compile or load the kernels."""
    word = Predicate(
        PredicateKind.TEXT, "a", constants=((ValueKind.TEXT, b"a"),), text_operator="contains words"
    )
    search = WordSearch(plan_words([(0, word)]), lambda _: word)
    words = (np.zeros(1, np.int64), np.zeros(0, np.int32), -1)
    with WORD_TABLE.lock:
        WORD_TABLE.warm_up()
        search._learn(words)
    rows = TextRows._make(frozen(np.zeros(0, dtype)) for dtype in ("i4", "i4", "i8", "i8", "u1"))
    search._find(rows, words, 0, 0, 0)
