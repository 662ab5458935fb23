"""Tests `clear_when` conditions, in plain Python: only things that have matched need them."""

import mmap
import time

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.deadline import Watch, check_deadline
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.storage.change_groups import RECOVERY_SEPARATOR
from pubsub_cluster.workers.messages import ClearTests, slow_condition

CACHED_SIZE_BYTES_MAX, ENTRY_SIZE_BYTES = 1 << 20, 40  # of the conditions as written
BYTE_S = 1e-6  # to parse a condition
_STEP = "\ud800"  # followed by the condition's number; no pattern has a lone surrogate


def compile_condition(condition: bytes, schema: Schema, limits: Limits) -> Test:
    """Return the test of a condition as it is stored, of an ending or of a `recovery_condition`."""
    # Most workers never need the parsers.
    from pubsub_cluster.language.gaps import DERIVED, WRITTEN, compile_remainder, decoded_ending
    from pubsub_cluster.language.syntax.json_form import expression_from_any

    if condition.startswith(DERIVED) and not condition.startswith(WRITTEN):
        remainder = compile_remainder(decoded_ending(condition))
        return lambda event: remainder(event) is False
    expression, is_recovery, clear_when = condition.removeprefix(WRITTEN).partition(RECOVERY_SEPARATOR)
    tree = expression_from_any(decode_json(expression), limits := for_stored_rules(limits), schema)
    holds = compile_expression(tree, schema)
    if clear_when:
        ends = compile_condition(clear_when, schema, limits)
        return lambda event: ends(event) and not holds(event)
    if not (is_recovery or condition.startswith(WRITTEN)):
        return holds
    remainder = compile_remainder(tree, schema)
    return lambda event: remainder(event) is False and not holds(event)


class ClearTester:
    """Keeps the conditions that it has compiled."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._schema: Schema | None = None
        self._compiled: dict[bytes, Test] = {}
        self._size_bytes = 0

    def answer(self, tests: ClearTests, schema: Schema) -> tuple[I8, I4]:
        """Return the answers as the offsets and rows of a result."""
        if schema is not self._schema or self._size_bytes > CACHED_SIZE_BYTES_MAX:
            self._schema, self._compiled, self._size_bytes = schema, {}, 0
        steps = [f"{_STEP}{number}" for number in range(len(tests.conditions))]
        holds = [self._compile(*one, schema) for one in zip(tests.conditions, steps, strict=True)]
        low, high = min(tests.start), max(tests.stop)
        events = []
        for values in exact_values(tests.header, tests.buffers, range(low, high), schema, self._limits):
            check_deadline(steps[0])
            events.append(values)
        answers, spent_s, began_s = [-1] * len(tests.start), [0.0] * len(holds), time.thread_time()
        for at, number in enumerate(tests.condition_idx):
            spent_s[number] -= time.monotonic()
            for event in range(tests.start[at], tests.stop[at]):
                check_deadline(steps[number])
                if holds[number](events[event - low]):
                    answers[at] = event
                    break
            spent_s[number] += time.monotonic()
        answers += min(round(1e6 * (time.thread_time() - began_s)), 2**31 - 1), spent_s.index(max(spent_s))
        return np.array([0, len(answers)]), np.array(answers, np.int32)

    def _compile(self, condition: bytes, step: str, schema: Schema) -> Test:
        if condition not in self._compiled:
            check_deadline(step, BYTE_S * len(condition))
            self._compiled[condition] = compile_condition(condition, schema, self._limits)
            self._size_bytes += ENTRY_SIZE_BYTES + len(condition)
        return self._compiled[condition]


class SlowCondition(Watch):
    """Notes which condition a fork is testing, for the error at its deadline. Create it before forking."""

    def __init__(self, deadline_s: float) -> None:
        self._deadline_s, self._number = deadline_s, mmap.mmap(-1, 4)

    def step(self, name: str, worst_s: float) -> None:
        """Take the steps of `ClearTester`."""
        if name.startswith(_STEP):
            self._number[:] = int(name.removeprefix(_STEP)).to_bytes(4)

    def error(self) -> LimitError:
        """Return the error for a fork that was ended at the deadline."""
        return slow_condition(self._deadline_s, int.from_bytes(self._number[:]))
