"""Finds the lines that contain any of a set of literals, ignoring ASCII case.

Each literal is indexed by two adjacent trigrams. One of them must start at an even offset of the line, so
only even offsets are looked up. A trigram keeps five bits per byte, which are the same for both cases.
"""

from __future__ import annotations

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, routine
from pubsub_cluster.workers.kernels.scalars import int64

GRAM_BITS = 15


class Literals(NamedTuple):
    """Literals in lower case, n of them, and entries by gram."""

    is_known: U1  # [2**GRAM_BITS], by gram
    entry_start: I4  # [2**GRAM_BITS+1], by gram
    literal: I4  # [k], by entry
    before: I4  # [k], by entry: bytes of the literal before the gram
    text: U1  # all literals
    text_start: I8  # [n+1]


@routine
def is_literal(data: U1, begin: int, end: int, at: int, gram: int, literals: Literals) -> bool:
    """Return whether a literal lies around the known gram at `at`, within the line."""
    for entry in range(literals.entry_start[gram], literals.entry_start[gram + 1]):
        number = literals.literal[entry]
        place = at - literals.before[entry]
        first, last = literals.text_start[number], literals.text_start[number + 1]
        if place < begin or place + last - first > end:
            continue
        i = first
        while i < last:
            byte = int64(data[place + i - first])
            if byte >= 65 and byte <= 90:
                byte += 32
            if byte != literals.text[i]:
                break
            i += 1
        if i == last:
            return True
    return False


@kernel
def mark_lines(data: U1, stop: I8, literals: Literals, mark: U1) -> None:
    """Set `mark` to 1 for each line that contains a literal, else 0.

    `data` is the concatenated lines and one byte of padding, and `stop` their ends. Literals have at least
    three bytes.
    """
    begin = 0
    for line in range(len(stop)):
        end = stop[line]
        mark[line] = 0
        at = begin
        while at < end - 1:
            gram = (int64(data[at]) & 31) | (int64(data[at + 1]) & 31) << 5 | (int64(data[at + 2]) & 31) << 10
            if literals.is_known[gram] and is_literal(data, begin, end, at, gram, literals):
                mark[line] = 1
                break
            at += 2
        begin = end
