"""The programs and the memory of the check evaluator.

An instruction is a row of int32. It holds or fails, and names the next one for either case; a negative
one is the program's outcome. It reads the entries called `NAME` in the *scope* of its `DEPTH`: the event at
depth 0, and an element below. `CONSTANT` counts from the subscription's first constant.
"""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1, U2
from pubsub_cluster.language.expression import Reading
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.strings.automaton import Folding
from pubsub_cluster.workers.kernels.strings.regex import Regexes

OPERATION, IF_TRUE, IF_FALSE, DEPTH, NAME, CONSTANT, FIRST, SECOND = range(8)
INSTRUCTION_WORDS = 8

HOLDS, FAILS = -1, -2
UNDECIDED = -3
"""Left to the naive matcher."""
TOO_EXPENSIVE = -4
"""The check takes more than its steps. A step reads one entry or one byte of text."""
ASKED = -5
"""Not evaluated yet, or waiting for Python's answer to a question (see `questions`)."""
VALUE = -6
"""The program was a term, and register 0 has its value."""
NEAR_VALUE = -7
"""The same, but the value is known only to within `NEAR_RATIO` of itself."""
NEAR_RATIO = 2.0**-30
UNFINISHED = -1

# Operations, with the meaning of FIRST and SECOND. The tests hold if some entry passes.
TEST_KIND = 0  # a bit for each kind of entry that passes
TEST_ORDER = 1  # orders that pass against the constant; if not 0, those against the next constant
TEST_MEMBER = 2  # number of constants, which are sorted; 1 for `not in`
TEST_LIKE = 3  # 1 to ignore case; 1 if the constant is a phrase
TEST_IN_PYTHON = 4  # no arguments: `Assembler.asked` has the test
TEST_PAIRS = 5  # the other attribute's name; orders that pass, with IGNORES_CASE and the like
LOAD = 6  # register; AS_OPERAND and AS_NUMBER, or 0. Fails without a value
LOAD_CONSTANT = 7  # register
CALCULATE = 8  # register, combined with the next one; ADD and so on. Fails without a result
COMPARE = 9  # orders of register 0 against register 1 that pass; the whole `comparison_mode`
WITHIN = 10  # registers 0 and 1 are the point; three constants are the circle
INSIDE = 11  # the same; one constant is the area
REWIND = 12  # makes the next two start at the beginning of the scope; 0, FIRST_KEY or FURTHER_KEY
NEXT_ELEMENT = 13  # moves on to the next element, which becomes the scope one level deeper; fails at the end
NEXT_POSITION = 14  # the same for a position in the next array; 1 to be undecided if there are more arrays

LESS, EQUAL, GREATER = 1, 2, 4
IGNORES_CASE, IGNORES_ACCENTS, NO_TIMES, NO_NUMBERS = 8, 16, 32, 64
"""For two attributes: texts are folded, or are not read as times or numbers."""
READING_SHIFT = 8
"""In SECOND of `TEST_ORDER` and `TEST_MEMBER`: the bits from here on are the reading to test."""
ORDERS = {
    "=": EQUAL,
    "!=": LESS | GREATER,
    "<": LESS,
    "<=": LESS | EQUAL,
    ">": GREATER,
    ">=": GREATER | EQUAL,
}
FIRST_KEY, FURTHER_KEY = 1, 2
"""The loop needs only the elements in which `NAME` equals the constant. It follows its rarest key."""
AS_OPERAND, AS_NUMBER = 1, 2
"""An operand must be one number. With `AS_NUMBER`, only the values that read as numbers count."""
ADD, SUBTRACT, MULTIPLY, DIVIDE, REMAINDER = range(5)

DEPTH_MAX = REGISTERS_MAX = 64
START, STOP, CURSOR, LINK = range(4)
NO_ENTRY, WALK = -1, -2
"""As a `LINK`: the end of a chain of `ValueTable`; the loop visits every element instead."""
LOOKUP_COUNT = 0
TEST_COUNT, STEP_COUNT = range(2)
MEMO_SIZE = 1 << 10
PAIR_TABLE_SIZE = 1 << 15
VALUE_TABLE_SIZE = 1 << 18
TEST_STEPS = 20
"""What starting a test costs."""
TEXT_BYTES_PER_STEP = 4
"""For patterns outside checks. Inside one, each byte is a step."""


class Values(NamedTuple):
    """Entries of `NestedEvents` (`kernels.parsing.entries`), or registers."""

    kind: I1
    whole: I8
    part: F8
    stop: I8


class Precision(NamedTuple):
    """What `arithmetic` knows of each register besides its rounded value."""

    numerator: F8
    denominator: F8  # 0 for an operand, and for a result that is not exact
    error: F8  # 0 for an operand, and for an exact result


class Candidates(NamedTuple):
    """The matches that the index found, event by event. The arrays may go on after the last one."""

    program: I4  # the first instruction, or an outcome
    first_constant: I8
    outcome: I1  # `ASKED` until it is known
    kept: I8  # the result: indices of those that hold
    whole: I8  # with `part`, the number key of each `VALUE`; empty if no program is a term
    part: F8


class NestedEvents(NamedTuple):
    """The events of a batch, with the entries that checks read."""

    event_first: I8  # FALLBACK: every check is undecided
    event_stop: I8
    name: I4
    values: Values
    data: U1


class Questions(NamedTuple):
    """The tests of a batch that were left to Python: a hash table with chaining."""

    head: I4  # a power of two of buckets: a question, or -1
    asked: I8  # [capacity, QUESTION_WORDS]
    asked_count: I8  # [1]; beyond the capacity if some did not fit


class Screens(NamedTuple):
    """What the kernel tries before it asks Python to test a text (see `questions`)."""

    first: I4  # by a test's first constant: where its screen is in `code`, or 0
    code: I8
    pattern: U1
    regexes: Regexes


class Meter(NamedTuple):
    """The work done so far."""

    totals: I8  # TEST_COUNT and STEP_COUNT
    row_steps: I8  # by catalogue row


class ValueTable(NamedTuple):
    """The values of one event (see `elements`). Entries count from the event's first."""

    head: I4  # by bucket, of which there are as many as entries
    link: I4  # the next entry of the same bucket
    length: I4  # of the chain from an entry on
    parent: I4  # the enclosing object or array
    state: I8  # LOOKUP_COUNT, in this event


class Scratch(NamedTuple):
    """Working memory and tables. A test that does not fit is undecided."""

    scopes: I8  # [DEPTH_MAX, 4]: START, STOP, CURSOR and LINK
    registers: Values
    precision: Precision
    latitude: F8  # the last one, its cosine and its sine
    pattern: U1
    text: U1
    word_classes: U2
    folding: Folding
    memo: I8  # from `empty_memo`
    pair_table: I8  # from `pair_table`
    value_table: ValueTable


def empty_memo() -> I8:
    """Return a table of the outcomes of one event. A row is the event's stamp, a test and its outcome.

    A test has the row ``hash & (MEMO_SIZE - 1)``. The last row holds the last stamp that was given out.
    """
    return np.zeros((MEMO_SIZE + 1, 3), np.int64)


def pair_table() -> I8:
    """Return room for the hash table that compares two lists; short lists touch only its start."""
    return np.empty(PAIR_TABLE_SIZE, np.int64)


def value_table() -> ValueTable:
    """Return room for the values of an event; small events touch only its start."""
    head, link, length, parent = (np.empty(VALUE_TABLE_SIZE, np.int32) for _ in range(4))
    return ValueTable(head, link, length, parent, np.zeros(1, np.int64))


def comparison_mode(
    operator: str, reading: Reading | None, ignore_case: bool = False, ignore_accents: bool = False
) -> int:
    """Return the last argument of `TEST_PAIRS` and of `COMPARE`."""
    is_plain = reading is Reading.PLAIN or ignore_case or ignore_accents
    flags = IGNORES_CASE * ignore_case | IGNORES_ACCENTS * ignore_accents
    return ORDERS[operator] | flags | NO_TIMES * is_plain | NO_NUMBERS * (reading is not None)


@leaf
def keep_holding(outcome: I1, count: int, kept: I8) -> int:
    """Write the indices of the outcomes that hold; return their number, or else `ASKED` or `UNDECIDED`."""
    kept_count, is_undecided = 0, False
    for at in range(count):
        if outcome[at] == ASKED:
            return ASKED
        is_undecided |= outcome[at] == UNDECIDED
        kept[kept_count] = at
        kept_count += int(outcome[at] == HOLDS)
    return UNDECIDED if is_undecided else kept_count
