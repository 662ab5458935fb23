"""The programs and the memory of the check evaluator.

An instruction is a row of int32. It holds or fails, and names the next one for either case; a negative
one is the program's verdict. It reads the entries called `NAME` in the *scope* of its `DEPTH`: the event at
depth 0, and an element below. `CONSTANT` counts from the subscription's first constant.
"""

from __future__ import annotations

from typing import NamedTuple

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1, U2
from pubsub_cluster.workers.kernels.strings.automaton import Folding

OPERATION, IF_TRUE, IF_FALSE, DEPTH, NAME, CONSTANT, FIRST, SECOND = range(8)
INSTRUCTION_WORDS = 8

HOLDS, FAILS = -1, -2
UNDECIDED = -3
"""Left to the naive matcher."""

# Operations, with the meaning of FIRST and SECOND. The tests hold if some entry passes.
TEST_KIND = 0  # a bit for each kind of entry that passes
TEST_ORDER = 1  # orders that pass against the constant; if not 0, those against the next constant
TEST_MEMBER = 2  # number of constants, which are sorted; 1 for `not in`
TEST_LIKE = 3  # 1 to ignore case; 1 if the constant is a phrase
LOAD = 4  # register; AS_VALUE, AS_OPERAND or AS_NUMBER. Fails without a value
LOAD_CONSTANT = 5  # register
CALCULATE = 6  # register, combined with the next one; ADD and so on. Fails without a result
COMPARE = 7  # orders of register 0 against register 1 that pass
WITHIN = 8  # registers 0 and 1 are the point; three constants are the circle
REWIND = 9  # makes the next two start at the beginning of the scope
NEXT_ELEMENT = 10  # makes it the scope of the next depth, or fails
NEXT_POSITION = 11  # the same for a position in the next array; 1 to be undecided if there are more arrays

LESS, EQUAL, GREATER = 1, 2, 4
AS_VALUE, AS_OPERAND, AS_NUMBER = range(3)
ADD, SUBTRACT, MULTIPLY, DIVIDE, REMAINDER = range(5)

DEPTH_MAX = REGISTERS_MAX = 64
START, STOP, CURSOR = range(3)


class Values(NamedTuple):
    """Entries of an outline (`kernels.parsing.entries`), or registers."""

    kind: I1
    whole: I8
    part: F8
    stop: I8


class Candidates(NamedTuple):
    """The matches that the index found, event by event. The arrays may go on after the last one."""

    program: I4  # the first instruction, or a verdict
    first_constant: I8
    verdict: I1
    kept: I8  # the result: indices of those that hold


class Outline(NamedTuple):
    """The events of a batch, with the entries that checks read."""

    event_first: I8  # FALLBACK: every check is undecided
    event_stop: I8
    name: I4
    values: Values
    data: U1


class Scratch(NamedTuple):
    """Working memory and tables. A test that does not fit is undecided."""

    scopes: I8  # [DEPTH_MAX, 3]: START, STOP and CURSOR
    registers: Values
    latitude: F8  # the last one, its cosine and its sine
    pattern: U1
    text: U1
    word_classes: U2
    folding: Folding
