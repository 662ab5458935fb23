"""Writes the kernel's programs for regular expressions, each when a text first needs it."""

from array import array
from functools import lru_cache

import numpy as np

from pubsub_cluster.base.arrays import with_room
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.workers.kernels.strings import regex as kernels
from pubsub_cluster.workers.kernels.strings.positions import WORD_BITS
from pubsub_cluster.workers.kernels.strings.regex import ACCEPT, JOIN, REPLACE
from pubsub_cluster.workers.strings.regexes.parser import (
    TAKEN_MAX,
    Group,
    Item,
    Step,
    UnsupportedError,
    parse_regex,
)

CODE_WORDS_MAX = 8_192
PROGRAMS_KEPT = 8_192
"""So that a new layout need not compile its patterns again."""


class Programs:
    """The programs of one matcher.

    Attributes
    ----------
    arrays : kernels.Regexes
        Valid until the next `add`.
    """

    def __init__(self) -> None:
        self.arrays = _arrays(0)
        self._used = 1  # a program that started at 0 would look like `NOT_COMPILED`

    def add(self, regex: tuple[str, bool] | None) -> int:
        """Return where the program of (pattern, whether it ignores case) starts, or `NO_PROGRAM`."""
        if regex is None:
            return kernels.NO_PROGRAM
        check_deadline(regex[0])
        if (program := compile_program(*regex)) is None:
            return kernels.NO_PROGRAM
        first, stop = self._used, self._used + len(program)
        if not len(self.arrays.text):
            self.arrays = _arrays(kernels.TEXT_BYTES_MAX + kernels.PADDING_BYTES)
        if stop > len(self.arrays.code):
            self.arrays = self.arrays._replace(code=with_room(self.arrays.code, stop))
        self.arrays.code[first:stop], self._used = program, stop
        return first


def _arrays(text_bytes: int) -> kernels.Regexes:
    registers = np.empty(kernels.REGISTERS_MAX * text_bytes // WORD_BITS, np.uint64)
    return kernels.Regexes(np.zeros(0, np.int32), np.empty(text_bytes, np.uint8), registers)


@lru_cache(PROGRAMS_KEPT)
def compile_program(pattern: str, ignore_case: bool) -> array[int] | None:
    """Return the program of a pattern that RE2 compiles; None if the kernel cannot test it."""
    if not pattern.isascii() or len(pattern) > CODE_WORDS_MAX:
        return None
    code = [0]  # its debt
    try:
        _emit_branch(code, _trimmed(_trimmed(parse_regex(pattern, ignore_case), 0), -1), 0, (1, ACCEPT), 2)
    except UnsupportedError:
        return None
    return array("i", [*code, kernels.END])


def _trimmed(items: list[Item], end: int) -> list[Item]:
    """Drop what is optional at the start (0) or the end (-1) of a pattern, where it cannot matter."""
    items = items.copy()
    while items:
        item = items[end]
        if isinstance(item, Step):
            if item.operation != kernels.RUN:
                break
        elif not item.is_loop and all(branches := [_trimmed(branch, end) for branch in item.branches]):
            items[end] = Group(branches)
            break
        del items[end]
    return items


def _merged(items: list[Item]) -> list[Item]:
    """Join neighbouring literals, as far as one instruction allows."""
    merged: list[Item] = []
    letters: tuple[int, ...] = ()
    for item in [*items, None]:
        if isinstance(item, Step) and item.operation == kernels.LITERAL:
            letters += item.operands
            continue
        for at in range(0, len(letters), TAKEN_MAX):
            part = letters[at : at + TAKEN_MAX]
            merged.append(Step(kernels.LITERAL, len(part), part))
        merged += [item] if item else []
        letters = ()
    return merged


def _emit_branch(code: list[int], items: list[Item], source: int, out: tuple[int, int], free: int) -> None:
    """Append code that takes register `source` to `out` = (register, mode), using those from `free` on."""
    if free + 4 > kernels.REGISTERS_MAX or len(code) > CODE_WORDS_MAX:
        raise UnsupportedError
    items, exits = _merged(items), []
    if not items or (isinstance(items[-1], Group) and items[-1].is_loop):
        items.append(Step(kernels.COPY))

    def emit(step: Step, source: int, target: int, mode: int = REPLACE) -> int:
        """Append an instruction; return where its jump has to be written."""
        code.extend((step.operation, source, target, mode, 0, step.size, kernels.HEADER + len(step.operands)))
        code.extend(step.operands)
        return len(code) - len(step.operands) - kernels.HEADER + kernels.ON_EMPTY

    for number, item in enumerate(items, 1):
        target, mode = out if number == len(items) else (free + (source == free), REPLACE)
        if isinstance(item, Step):
            exits.append(emit(item, source, target, mode))
        elif item.is_loop:
            fresh, reached = free + 2, free + 3
            exits += emit(Step(kernels.COPY), source, target), emit(Step(kernels.COPY), source, fresh)
            top = len(code)
            exits.append(emit(Step(kernels.CLEAR), fresh, reached))
            _emit_branch(code, item.branches[0], fresh, (reached, JOIN), free + 4)
            again = emit(Step(kernels.AGAIN, target), reached, fresh)
            code[again] = top
        else:
            if mode == REPLACE:
                exits.append(emit(Step(kernels.CLEAR), source, target))
            for branch in item.branches:
                _emit_branch(code, branch, source, (target, max(mode, JOIN)), free + 2)
        source = target
    for place in exits:
        code[place] = len(code)
