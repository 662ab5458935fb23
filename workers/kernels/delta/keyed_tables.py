"""The data structures of the keyed delta.

A *key* packs the label slots (`CodeSpaces.label_start`) of one or two equalities of a clause into an integer.
Each key has a contiguous list of clauses in `entry`. A full list moves to a region of twice the capacity; all
other arrays are append-only.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1, U4
from pubsub_cluster.shm.index import blob
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.tables import Index

PREDICATES, SETS, SET_LABELS, CLAUSES, LITERALS, KEYS, ENTRIES, LONGEST, NEEDED = range(9)
PRUNED, USED_SIZE = range(9, 11)
"""Indices into `KeyedTables.used`: the used length of each array, the largest list capacity, the clause count
of the row that overflowed, and the latest removal version of an omitted row.
"""

ROW_CLAUSES_MAX = 16
ROW_LITERALS_MAX = 64
SET_LABELS_MAX = 64
"""A row with more clauses or literals, or a larger set, is left to the bitmaps."""

CODE_BITS = 8
"""A *code* is a label shifted right until it fits this many bits."""
ANY_CODE = (1 << CODE_BITS) - 1
"""The code of a multi-valued attribute. A single value can have it too; the label distinguishes them."""
ATTRIBUTES_MAX = 1 << 16
"""An *interval* packs attribute, first code and width into 32 bits. Codes of 16 bits would double the memory
read and reject few additional clauses.
"""
ENTRY_WIDTH = 2
"""Intervals per list entry. They reject most clauses."""
KEPT_MAX = 64
"""List entries filtered per pass."""
KEY_WIDTH = 2
"""Items per hash slot: the key, and its list's first entry and size packed together (-1 if free)."""
COUNT_BITS = 32
"""The low bits of a packed list, which hold its size."""
COUNT_MASK = (1 << COUNT_BITS) - 1
LIST_CAPACITY_MIN = 4
"""The initial capacity of a list; a power of two."""

ONE_LABEL = 0xFFFF_FFFF
"""Second slot of a key that is one equality."""
NO_TEST = -1
"""Attribute of a predicate that labels do not decide."""

mix_key = leaf(blob.mix_key)


class KeyedTables(NamedTuple):
    """Clauses by key. Tests are as in `shm.index.code_space.LabelTests`."""

    used: I8  # [USED_SIZE]
    predicate_slot: I4  # a power of two: hash of catalogue predicates, -1: free
    predicate_catalogue: I4
    predicate_test: I4  # [4 * predicates]
    set_start: I4  # [sets + 1]
    set_label: I4
    clause_row: I4  # catalogue row
    clause_first: I4  # first clause of its row if that has several, else -1
    clause_start: I4  # [clauses + 1]: its literals
    stamp: I8  # by first clause, the last event that matched the row
    literal: I4  # 2 * predicate + negated
    key: I8  # [KEY_WIDTH * keys], a power of two: hash of keys with their lists
    entry: U4  # [ENTRY_WIDTH * entries]: intervals
    entry_clause: I4  # [entries]


class KeyedAccess(NamedTuple):
    """The keys to look up: attribute pairs, listed under their first attribute, and single attributes."""

    label_start: I8  # [A+1]
    pair_start: I4  # [A+1]
    pair_second: I4  # [pairs]
    key_kinds: U1  # [A]: HAS_PAIR_KEYS and HAS_SINGLE_KEYS
    code_shift: U1  # [A]: right shift from label to code


HAS_PAIR_KEYS, HAS_SINGLE_KEYS = 1, 2
"""Bits of `KeyedAccess.key_kinds`: there are pairs, or keys of one label."""


class KeyedFacts(NamedTuple):
    """The labels of the two events in flight. Even and odd events use one half of each array.

    Between events all labels and codes are 0.
    """

    label_of: I4  # [2 * A]
    code_of: U1  # [2 * A]
    several: I8  # [4 * A]: first and last + 1 entry
    kept: I8  # [KEPT_MAX]: where entries are that pass their first interval
    pending: I4  # [2 * 2 * PENDING_MAX]: first entry and number of entries of lists to be checked


class Span(NamedTuple):
    """A half-open range of indices."""

    first: int
    stop: int


class ClauseList(NamedTuple):
    """The clauses of one key, as a range of `KeyedTables.entry_clause`."""

    first: int
    size: int


class EventLabels(NamedTuple):
    """The labels of the event that is being checked."""

    base: int  # where its half of `facts` starts
    facts: KeyedFacts
    entry_label: I4


class EventScope(NamedTuple):
    """The event that is being checked, and which catalogue rows it may match."""

    event: int
    row_stop: int
    version: int
    stamp: int
    removed_version: I8


@leaf
def key_of(first: int, second: int) -> int:
    """Return the key of two label slots."""
    return (first << 32) | second


@leaf
def find_key(key: int, keys: I8) -> int:
    """Return the position of a key, or of the free slot for it. ``keys[at + 1]`` is its list or -1."""
    mask = keys.shape[0] // KEY_WIDTH - 1
    place = mix_key(key) & mask
    while keys[Index(KEY_WIDTH * place + 1)] >= 0 and keys[Index(KEY_WIDTH * place)] != key:
        place = (place + 1) & mask
    return KEY_WIDTH * place
