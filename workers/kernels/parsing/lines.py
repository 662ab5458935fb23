"""Projections of scanned log lines: the values that the rules of each line's class read.

A line's class is decided by the values of its gate attributes. Values are copied as the line spells them,
so two spellings of one value give two projections with the same matches.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.parsing.entries import FALLBACK
from pubsub_cluster.workers.kernels.parsing.json import COMMA
from pubsub_cluster.workers.kernels.parsing.names import ROOT, Trie, child
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

PAIR_OVERHEAD_BYTES = 12
"""A name's number and two commas."""


class Lines(NamedTuple):
    """The scanner's output, with every value unconverted."""

    first: I8  # entries of each line
    stop: I8
    name: I4
    value_start: I8
    value_stop: I8
    data: U1


@leaf
def _write_pairs(lines: Lines, line: int, selected: U1, out: U1, size: int) -> int:
    """Append ``number,value,`` for each selected name; return the new size, or -1 if `out` is too small."""
    for row in range(lines.first[line], lines.stop[line]):
        name = int64(lines.name[row])
        if not selected[name]:
            continue
        start, stop = lines.value_start[row], lines.value_stop[row]
        if size + stop - start + PAIR_OVERHEAD_BYTES > len(out):
            return -1
        power = 1
        while power * 10 <= name:
            power *= 10
        while power:
            out[size] = 48 + name // power % 10
            size, power = size + 1, power // 10
        out[size] = COMMA
        for step in range(stop - start):
            out[Index(size + 1 + step)] = lines.data[Index(start + step)]
        size += stop - start + 2
        out[size - 1] = COMMA
    return size


@kernel
def classify_lines(lines: Lines, is_gate: U1, classes: Trie, scratch: U1, source: I4) -> None:
    """Write each line's class to `source`; `FALLBACK` if it was not scanned or its class does not fit."""
    zero = int64(0)
    for line in range(len(source)):
        source[line] = FALLBACK
        if lines.first[line] != FALLBACK:
            size = _write_pairs(lines, line, is_gate, scratch, zero)
            if size >= 0:
                source[line] = max(child(classes, int64(ROOT), scratch, zero, size, True), FALLBACK)


@kernel
def project_lines(lines: Lines, source: I4, reads: U1, out: U1, out_stop: I8) -> None:
    """Write the pairs that each line's class reads (``reads[class, name]``), and where they end."""
    size = int64(0)
    for line in range(len(source)):
        if source[line] != FALLBACK:
            size = _write_pairs(lines, line, reads[source[line]], out, size)
        out_stop[line] = size
