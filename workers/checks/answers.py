"""Runs the tests that kernels ask Python for, and writes their screens (`kernels.checks.questions`)."""

from array import array
from collections.abc import Callable, Iterable
from functools import lru_cache
from time import perf_counter_ns
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8, U1, with_room
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.reference.normal_form import predicate_holds
from pubsub_cluster.language.strings.encoded import EncodedTest, compile_encoded, regex_of
from pubsub_cluster.language.strings.needles import needles_of
from pubsub_cluster.language.strings.reading import AS_WRITTEN, reading_of
from pubsub_cluster.protocol.batch.raw_batch import event_values
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks import questions as asked
from pubsub_cluster.workers.kernels.strings.regex import NO_PROGRAM, NOT_COMPILED
from pubsub_cluster.workers.strings.like import encode_like, encode_needle
from pubsub_cluster.workers.strings.regexes.programs import Programs

QUESTIONS_MIN, QUESTIONS_KEPT_MAX = 256, 1 << 14
SCREEN_CHOICES_MAX, SCREEN_NEEDLES_MAX = 3, 8
"""A screen reads the text once for each needle, so with more of them the test itself is quicker."""


class ReadyScreens(NamedTuple):
    """Screens that were written in advance: each one's constant, and its start in `code`."""

    constants: I8
    starts: I8
    code: I8
    pattern: U1


def write_screens(constants: I8, tests: I8, predicates: Iterable[Predicate]) -> ReadyScreens:
    """Return the screens of some tests, for `Answers.start_with`."""
    code, pattern = array("q", [0]), bytearray()
    starts = [_write_screen(code, pattern, *one) for one in zip(tests.tolist(), predicates, strict=True)]
    return ReadyScreens(
        constants, np.array(starts, np.int64), np.array(code, np.int64), np.frombuffer(pattern, np.uint8)
    )


class Answers:
    """Answers the questions of one kernel.

    Parameters
    ----------
    predicate_of : callable
        Returns the predicate of a question, given its constant and its test.
    step_name : str
        For `check_deadline`, before a test on a whole event.

    Attributes
    ----------
    arrays : tuple of (Screens, Questions)
        For the kernel; valid until the next call.
    """

    def __init__(self, predicate_of: Callable[[int, int], Predicate], step_name: str) -> None:
        self._predicate_of, self._step_name = predicate_of, step_name
        self._tests: dict[tuple[int, int], EncodedTest] = {}
        self._compiled: dict[Predicate, EncodedTest] = {}  # different checks may have the same test
        self._code, self._pattern = array("q", [0]), bytearray()
        self._programs = Programs()
        empty = np.zeros(0, np.int32), np.zeros(1, np.int64), np.zeros(0, np.uint8)
        self.arrays = op.Screens(*empty, self._programs.arrays), _no_questions(QUESTIONS_MIN)

    def clear(self) -> None:
        """Forget the questions of the last batch. Call this before the kernel sees a new one."""
        screens, questions = self.arrays
        if questions.asked_count[0]:
            size = len(questions.head)
            self.arrays = screens, _no_questions(size if size <= QUESTIONS_KEPT_MAX else QUESTIONS_MIN)

    def answer(
        self, batch: EventBatch, nested: op.NestedEvents, meter: RowMeter, gives_up: bool = False
    ) -> None:
        """Answer the open questions; with `gives_up`, as `UNDECIDED`."""
        screens, questions = self.arrays
        count = int(questions.asked_count[0])
        if count > len(questions.asked):  # the kernel will ask again
            self.arrays = screens, _no_questions(1 << (2 * count).bit_length())
            return
        table = questions.asked[:count]
        is_open = table[:, asked.ANSWER] == op.ASKED
        is_new = table[:, asked.POSITION] < 0
        if gives_up:
            table[is_open, asked.ANSWER] = op.UNDECIDED
            return
        if is_new.any():
            new = table[is_open & is_new, : asked.ROW].tolist()
            self._add_programs([one[:2] for one in new if one[asked.POSITION] == asked.NEW_PROGRAM])
            if tests := [one[:2] for one in new if one[asked.POSITION] == asked.NEW_TEST]:
                self._add_screens(tests)
            table[is_new, asked.ANSWER] = op.UNDECIDED  # never read: the kernel finds the screen first
        at = np.flatnonzero(is_open & ~is_new)
        held = self._run(table[at, : asked.ANSWER].tolist(), batch, nested, meter)
        table[at, asked.ANSWER] = [op.HOLDS if holds else op.FAILS for holds in held]

    def start_with(self, ready: ReadyScreens) -> None:
        """Replace all screens. Those of other tests are written when an event reaches them."""
        first = np.zeros(int(ready.constants.max(initial=-1)) + 1, np.int32)
        first[ready.constants] = ready.starts
        self._code, self._pattern = array("q", ready.code.tobytes()), bytearray(ready.pattern.data)
        self._programs = Programs()
        screens = op.Screens(first, ready.code.copy(), ready.pattern.copy(), self._programs.arrays)
        self.arrays = screens, self.arrays[1]

    def _run(
        self, questions: list[list[int]], batch: EventBatch, nested: op.NestedEvents, meter: RowMeter
    ) -> list[bool]:
        data, starts, stops = nested.data.data, nested.values.whole.data, nested.values.stop.data
        values_of = lru_cache(1)(lambda event: event_values(batch.raw, event))
        known: dict[tuple[EncodedTest, bytes], bool] = {}
        held, entry, text = [], -1, b""
        for constant, number, position, row in questions:
            if constant == asked.WHOLE_EVENT:
                check_deadline(self._step_name)
                started_ns = perf_counter_ns()
                holds = predicate_holds(self._predicate_of(constant, number), values_of(position))
            else:
                test = self._tests.get((constant, number)) or self._compile(constant, number)
                started_ns = perf_counter_ns()
                if position != entry:
                    entry, text = position, bytes(data[starts[position] : stops[position]])
                if (test, text) not in known:
                    known[test, text] = test(text)
                holds = known[test, text]
            meter.python_ns[row] += perf_counter_ns() - started_ns
            held.append(holds)
        return held

    def _compile(self, constant: int, number: int) -> EncodedTest:
        predicate = self._predicate_of(constant, number)._replace(attribute=None, also_in=())
        if predicate not in self._compiled:
            self._compiled[predicate] = compile_encoded(predicate)
        test = self._tests[constant, number] = self._compiled[predicate]
        return test

    def _add_programs(self, tests: list[list[int]]) -> None:
        for constant, number in tests:
            start = self._programs.add(regex_of(self._predicate_of(constant, number), is_rewritten=False))
            screens, questions = self.arrays
            if screens.regexes is not self._programs.arrays:
                self.arrays = screens._replace(regexes=self._programs.arrays), questions
            screens.code[screens.first[constant] + asked.SCREEN_PROGRAM] = start

    def _add_screens(self, tests: list[list[int]]) -> None:
        (first, code, pattern, regexes), questions = self.arrays
        code_size, pattern_size = len(self._code), len(self._pattern)
        starts = [
            _write_screen(self._code, self._pattern, number, self._predicate_of(constant, number))
            for constant, number in tests
        ]
        constants = [constant for constant, _ in tests]
        first = with_room(first, max(constants, default=0) + 1)
        code, pattern = with_room(code, len(self._code)), with_room(pattern, len(self._pattern))
        code[code_size : len(self._code)] = self._code[code_size:]
        pattern[pattern_size : len(self._pattern)] = np.frombuffer(self._pattern[pattern_size:], np.uint8)
        self.arrays = op.Screens(first, code, pattern, regexes), questions
        first[constants] = starts  # last, so that an interrupted call leaves no incomplete screen


def _write_screen(code: array[int], patterns: bytearray, number: int, predicate: Predicate) -> int:
    """Append the screen of test `number`; return where it starts in `code`."""
    choices, is_decided = _screen_of(predicate)
    start = len(code)
    code.extend((number, is_decided, NOT_COMPILED if predicate.text_operator == "matches" else NO_PROGRAM))
    for choice in choices:
        for pattern in choice:
            code.append(len(patterns) + 1)
            patterns += pattern
        code[-1] *= -1
    code.append(0)
    return start


def _screen_of(predicate: Predicate) -> tuple[list[list[bytes]], bool]:
    """Return choices of encoded LIKE patterns that a text must fit, and whether that is enough."""
    if reading_of(predicate) != AS_WRITTEN:
        return [], False
    if predicate.text_operator == "like":
        return [[encode_like(predicate)]], True
    choices, is_folded, is_decided = needles_of(predicate)
    kept = [choice for choice in choices if len(choice) <= SCREEN_NEEDLES_MAX][:SCREEN_CHOICES_MAX]
    patterns = [[encode_needle(needle, is_folded) for needle in choice] for choice in kept]
    return patterns, is_decided and len(kept) == len(choices)


def _no_questions(size: int) -> op.Questions:
    return op.Questions(
        np.full(size, -1, np.int32), np.empty((size, asked.QUESTION_WORDS), np.int64), np.zeros(1, np.int64)
    )
