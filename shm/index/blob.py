"""The binary format of a layout's blob and the hash of table keys, shared by the builder and kernels.

The blob is an array of int32 words. A slot or key points to a chain of *sections*. All entries of a section
have the same number of residual predicates of each kind:

    head | LONG: f, u, i, t | LABELS: k, k digits | RUNS: m | m literals, m stops | columns | n targets

head: bits 0-10 entry count n, then the flags below, then the number of flag columns f (four bits), uniform
columns u (three), interval columns i (five) and test columns t (two). The columns, n words each unless said
otherwise, in this order:

    u uniform columns     intervals of one attribute; see below
    f flag columns        literals below 2 * (predicates with a flag): one byte load each
    i interval columns    n times three words: 2 * attribute + negated, first label, last label; with NARROW
                          n times three halves of words
    t test columns        literals over `predicate_test`

A section with only narrow intervals over mixed attributes may use a block prefilter instead of columns,
marked by a negative head (FRONT). It and its successor in the chain are aligned to a cache line:

    head | LABELS: k, k digits | up to an even word | blocks | n rows of i narrow intervals | n targets

A block covers eight entries in 64-bit words. The first word holds three 16-bit attributes. Each attribute
then has two words with one byte per entry: 128 - first, and last, using the label's top seven bits
(`code_shifts`). An entry without a positive interval on the attribute stores 128 and 127 (always passes);
padding stores 0 and 0 (never passes). An entry can match only if

    (128 - first + label) & (last + 128 - label)

has bit 7 set for every attribute. One addition tests eight entries (SIMD within a register), and survivors
are checked exactly against their rows.

With RUNS there are no uniform columns, and the first flag column (the first test column when f is 0) is
run-length encoded: run j covers the entries up to ``stops[j]``. A literal is ``2 * predicate + negated``; a
target >= 0 is a layout row, a target < 0 is ``~program``. With LABELS the section is only for the key of
these digits, whatever else has the same number. With ONCE all targets are rows that cannot be reached twice.

A uniform column is checked by a loop over contiguous bytes (16-bit values with WIDE):

    attribute << COLUMN_SHIFT | SORTED | WIDE | FIRST | LAST | common | n first labels | n (MAX - last labels)

With SORTED, entries ascend by the column's first number, so the candidates form a prefix. Without FIRST, all
entries share the first label `common` and no first labels are stored; likewise for LAST. With both flags
there is no `common`. Last labels are stored as MAX - last so that both bounds use ``<=``. The data is
zero-padded to whole words.

A *directory* can take the place of a section, as the last item of a chain. It is a forest of nodes in
depth-first order, whose leaves point to single sections elsewhere in the blob:

    HEAD_DIRECTORY | nodes | 0
    node: k | words to the node after its subtree | words to its section, 0 unless a leaf | k bounds
    bound: attribute << BOUND_SHIFT | SPANNED | OUTSIDE, first label, last label

An entry below a node can match only if the event passes all of the node's bounds. A bound passes if one of
the attribute's labels is in the interval (a missing attribute has label 0), or with OUTSIDE if none is. With
SPANNED it is enough that one label is at least the first and another at most the last, because the values
[1, 9] satisfy ``a >= 4 AND a < 6``.
"""

from typing import Any

import numpy as np
import numpy.typing as npt

ENTRY_BITS = 11
ENTRY_MASK = (1 << ENTRY_BITS) - 1
HEAD_MORE = 1 << 11
HEAD_LONG = 1 << 12
HEAD_LABELS = 1 << 13
HEAD_RUNS = 1 << 14
HEAD_ONCE = 1 << 15
HEAD_NARROW = 1 << 16
FLAG_SHIFT, UNIFORM_SHIFT, INTERVAL_SHIFT, TEST_SHIFT = 17, 21, 24, 29
FLAG_MASK, UNIFORM_MASK, INTERVAL_MASK, TEST_MASK = 15, 7, 31, 3
HEAD_FRONT = -(1 << 31)
HEAD_DIRECTORY = HEAD_FRONT
"""The whole head of a directory. It cannot be mistaken for a section, which has at least one entry."""

HEAD_NOT_SIMPLE = (
    HEAD_LONG
    | HEAD_LABELS
    | HEAD_RUNS
    | UNIFORM_MASK << UNIFORM_SHIFT
    | INTERVAL_MASK << INTERVAL_SHIFT
    | TEST_MASK << TEST_SHIFT
)
"""Head bits that are clear in a section with only flag columns."""

LINE_WORDS = 16
FRONT_ENTRIES, FRONT_COLUMNS = 8, 3
FRONT_WORDS = 2 + 4 * FRONT_COLUMNS
"""Words per prefilter block."""

FRONT_BITS, FRONT_HALF = 7, 128
FRONT_ONES = 0x0101010101010101
"""Multiplier that broadcasts a byte to all eight."""

COLUMN_WIDE, COLUMN_FIRST, COLUMN_LAST, COLUMN_SORTED, COLUMN_SHIFT = 1, 2, 4, 8, 4
HALF_BITS = 16
BYTE_MAX, HALF_MAX = (1 << 8) - 1, (1 << HALF_BITS) - 1

NODE_SKIP, NODE_SECTION, NODE_WORDS, BOUND_WORDS = 1, 2, 3, 3
BOUND_OUTSIDE, BOUND_SPANNED, BOUND_SHIFT = 1, 2, 2

TABLE_DIRECT, TABLE_INEXACT, TABLE_SAME_PREFIX = 1, 2, 4
"""Bits of `table_mode`: the key indexes the table directly; distinct accesses may share a key; all parts but
the last equal those of the previous table."""

NO_POSITION = -1

PROGRAM_HOLDS, PROGRAM_FAILS = -1, -2
"""Terminal jump targets of a program."""

MANY_KEYS, MANY_CLAUSES = 1, 2
"""Of `row_many`: one clause under several keys, of which an event with one value per attribute has one at
most; several clauses, any of which may lead to the row."""

_LOW_WORD = 0xFFFFFFFF
_LOW_FACTOR, _HIGH_FACTOR = 0x27D4EB2F, 0x165667B1
_TABLE_FACTOR = 40_503


def code_shifts(label_count: npt.NDArray[np.int64], bits_max: int = FRONT_BITS) -> npt.NDArray[np.uint8]:
    """Return by how many bits a label of each attribute is shifted to fit; labels go up to the count."""
    bits = np.ceil(np.log2(label_count + 1.0)).astype(np.int64)
    return np.asarray(np.maximum(bits - bits_max, 0), np.uint8)


def row_words(interval_columns: Any) -> Any:
    """Return the words per row in a prefiltered section."""
    return (3 * interval_columns + 1) >> 1


def front_words(entry_count: Any) -> Any:
    """Return the total words of a section's prefilter blocks."""
    return ((entry_count + FRONT_ENTRIES - 1) // FRONT_ENTRIES) * FRONT_WORDS


def mix_key(key: Any) -> Any:
    """Spread a key in [0, 2**63) over all bits; nothing overflows int64, so arrays and kernels agree."""
    mixed = (key & _LOW_WORD) * _LOW_FACTOR + (key >> 32) * _HIGH_FACTOR
    return mixed ^ (mixed >> 29)


def partition_of(table: Any, mixed: Any, partition_count: Any) -> Any:
    """Return the partition of a table's key by its `mix_key`."""
    return ((((mixed >> 7) + table * _TABLE_FACTOR) & 0xFFFF) * partition_count) >> 16
