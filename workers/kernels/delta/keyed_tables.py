"""What the keyed half of the delta is made of: named tuples of arrays, and where things stand in them.

A *key* is two label slots (`CodeSpaces.label_start`) in one number: the labels of one or two equalities of a
clause, which an event must have for the clause to hold. Each key has a list of the clauses behind it, side by
side in `entry`. Everything but the lists is appended; a list that is full moves to twice its room.
"""

from __future__ import annotations

from typing import NamedTuple

from pubsub_cluster.language.arrays import I4, I8, U1, U4
from pubsub_cluster.shm.index import blob
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.tables import Index

PREDICATES, SETS, SET_LABELS, CLAUSES, LITERALS, KEYS, ENTRIES, LONGEST, NEEDED = range(9)
PRUNED, USED_SIZE = range(9, 11)
"""PendingClusters of `KeyedTables.used`: how much of each array is in use, the room of the longest list, clauses of a
row that found no room, and the last version at which a row that was left out was removed."""

ROW_CLAUSES_MAX = 16
ROW_LITERALS_MAX = 64
SET_LABELS_MAX = 64
"""A row with more clauses or literals, or a larger set, is left to the bitmaps."""

CODE_BITS = 8
"""Of a *code*: a label without its lowest bits, as many as its attribute has too many."""
ANY_CODE = (1 << CODE_BITS) - 1
"""The code of several values. A label may have it too, and is told from several by its label."""
ATTRIBUTES_MAX = 1 << 16
"""Of an *interval*: an attribute, the first code that an event may have of it, how many more; in one number.

With codes of 16 bits events would read twice as much memory, and be told from few clauses more."""
ENTRY_WIDTH = 2
"""Intervals that an entry of a list has: most clauses are out at these."""
KEPT_MAX = 64
"""Entries of a list that are looked at together."""
KEY_WIDTH = 2
"""Of a key's place: the key, and its list, first entry and entries in one number; -1 for a free place."""
COUNT_BITS = 32
"""Of a list's number: entries, below the first entry."""
COUNT_MASK = (1 << COUNT_BITS) - 1
LIST_CAPACITY_MIN = 4
"""Entries that a list has room for at first, a power of two; it moves each time when it is full."""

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
    stamp: I8  # by first clause, the last event that was told the row
    literal: I4  # 2 * predicate + negated
    key: I8  # [KEY_WIDTH * keys], a power of two: hash of keys with their lists
    entry: U4  # [ENTRY_WIDTH * entries]: intervals
    entry_clause: I4  # [entries]


class KeyedAccess(NamedTuple):
    """Which keys an event has: pairs of attributes that hang off the first of them, and single attributes."""

    label_start: I8  # [A+1]
    pair_start: I4  # [A+1]
    pair_second: I4  # [pairs]
    key_kinds: U1  # [A]: HUNG_*
    code_shift: U1  # [A]: bits of a label that its code is without


HAS_PAIR_KEYS, HAS_SINGLE_KEYS = 1, 2
"""Bits of `KeyedAccess.key_kinds`: there are pairs, or keys of one label."""


class KeyedFacts(NamedTuple):
    """The labels of two events, one with an even number and one with an odd one, half the array each.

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
    """Return where a key stands, or where it belongs: ``keys[at + 1]`` is its list, or -1."""
    mask = keys.shape[0] // KEY_WIDTH - 1
    place = mix_key(key) & mask
    while keys[Index(KEY_WIDTH * place + 1)] >= 0 and keys[Index(KEY_WIDTH * place)] != key:
        place = (place + 1) & mask
    return KEY_WIDTH * place
