"""Lets a kernel have a test run in Python, such as one on stemmed words.

The kernel records a *question* and gives its candidate the outcome `ASKED`. Python answers all questions and
runs the kernel again on those candidates. Questions are kept in a hash table for the length of a batch, so
each is asked once, however many candidates need it.

Most texts are rejected without a question, by the test's *screen*: LIKE patterns for the literals that it
requires. Python writes the screen when it is first asked about a test. Once a text passes the screen of a
regular expression, Python compiles it, and the kernel tests it too (see `strings.regex`).
"""

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import (
    ASKED,
    FAILS,
    HOLDS,
    UNDECIDED,
    Questions,
    Screens,
)
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings import like, regex
from pubsub_cluster.workers.kernels.strings.automaton import Folding

CONSTANT, TEST, POSITION, ROW, ANSWER, LINK = range(6)
"""Columns of `Questions.asked`. A test is an instruction, or ``~predicate``, with its first constant."""
QUESTION_WORDS = 6

NEW_TEST, NEW_PROGRAM = -1, -2
"""As a position: the test has no screen yet; its regular expression is not compiled yet."""
WHOLE_EVENT = -1
"""As a constant: the position is an event. Otherwise it is an entry with a text."""
NO_ROW = -1
"""As a row: look for an answer, but record no question."""

SCREEN_TEST, SCREEN_DECIDES, SCREEN_PROGRAM, SCREEN_PATTERNS = range(4)
"""A screen in `Screens.code`. Its patterns follow as 1 + their start, negated for the last one of a choice,
and 0 ends them. Some pattern of each choice must fit."""


@routine
def ask(questions: Questions, constant: int, test: int, position: int, row: int) -> int:
    """Return the answer to a question, or record it for `row` and return `ASKED`.

    If the table is full, the question is only counted.
    """
    head, asked, count = questions
    mixed = (constant & 0xFFFFFFF) * 0x9E3779B1 + (test & 0xFFFFFFF) * 0x85EBCA6B + position * 0x27D4EB2F
    bucket = (mixed >> 12) & (len(head) - 1)
    at = int64(head[bucket])
    while at >= 0:
        if asked[at, POSITION] == position and asked[at, CONSTANT] == constant and asked[at, TEST] == test:
            return int64(asked[at, ANSWER])
        at = asked[at, LINK]
    if row != NO_ROW:
        at = count[0]
        count[0] += 1
        if at < len(asked):
            asked[at, CONSTANT], asked[at, TEST], asked[at, POSITION] = constant, test, position
            asked[at, ROW], asked[at, ANSWER], asked[at, LINK] = row, ASKED, head[bucket]
            head[bucket] = at
    return int64(ASKED)


@leaf
def _screened(screens: Screens, at: int, text: tuple[U1, int, int], folding: Folding) -> int:
    """Return the outcome of the screen at `at`; `UNDECIDED` if the text passes one that does not decide."""
    outcome = HOLDS if screens.code[at + SCREEN_DECIDES] else UNDECIDED
    at += SCREEN_PATTERNS
    is_found = False
    while screens.code[at] != 0:
        item = int64(screens.code[at])
        if not is_found:
            answer = like.confirm_like(text, screens.pattern, abs(item) - 1, folding)
            is_found = answer != like.FAILS
            outcome = UNDECIDED if answer == like.UNDECIDED else outcome
        if item < 0:
            if not is_found:
                return FAILS
            is_found = False
        at += 1
    return outcome


@routine
def text_outcome(
    text: tuple[U1, int, int],
    question: tuple[int, int, int, int],
    screens: Screens,
    questions: Questions,
    folding: Folding,
) -> tuple[int, int]:
    """Return the outcome of a test on a text, and the steps of its program.

    `question` is (constant, test, entry, row).
    """
    constant, test, position, row = question
    at = int64(screens.first[constant]) if constant < len(screens.first) else int64(0)
    steps = int64(0)
    if at == 0:
        position = int64(NEW_TEST)
    # Checks of different shapes may share their constants. The screen is for the one that came first.
    elif screens.code[at + SCREEN_TEST] == test:
        outcome, program = _screened(screens, at, text, folding), screens.code[at + SCREEN_PROGRAM]
        if outcome != UNDECIDED:
            return int64(outcome), steps
        if program == regex.NOT_COMPILED:
            position = int64(NEW_PROGRAM)
        elif program != regex.NO_PROGRAM:
            length = regex.read_text(text, screens.regexes)
            answer, steps = regex.confirm_regex(screens.regexes, program, length)
            if answer != like.UNDECIDED:
                return int64(HOLDS if answer == like.HOLDS else FAILS), steps
    return ask(questions, constant, test, position, row), steps
