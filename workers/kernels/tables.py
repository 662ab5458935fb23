"""What the matching kernels read and the memory they work in: named tuples of arrays, in groups by use.

A leaf is given the groups or arrays that it needs, never all: each array is seven words to the compiler, and
how long compiling takes is a matter of those.

`MatchTables` are columns of a layout (`shm.segments.columns`, family "layout") and this worker's share;
`EventTables` an encoded batch; `Scratch` belongs to one kernel thread and one layout.

A *part code* is ``2 * attribute + by_cell``: what one part of a table's key is made of. A *digit* is the
number that an event's label gives for it: its point, or a cell.
"""

from __future__ import annotations

import sys
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.language.arrays import I4, I8, U1, U2, U8
from pubsub_cluster.workers.kernels.scalars import uintp

Index = uintp
"""In hot loops: an index of this type is not looked at for being negative."""

SEVERAL = -1
"""In `label_of`: the attribute has several values."""

NO_DIGIT, SEVERAL_DIGITS = -1, -2
PAIR_HOLDS, PAIR_FAILS = (1, 256) if sys.byteorder == "little" else (256, 1)
PENDING_MAX = 256
"""Probes and clusters on their way at a time."""

CURSOR_ENTRY, CURSOR_TABLE, CURSOR_COMBINATION, CURSOR_STEP, CURSOR_CLUSTER = 0, 1, 2, 3, 4
CURSOR_SIZE = 5
CURSOR_POINTS, CURSOR_SINGLE = 5, 7
CURSOR_AND_EVENTS = 9
"""Behind the cursor, of the last event with an even number and of the last with an odd one: how many points
it has, and whether no attribute has several values."""


class Points(NamedTuple):
    """Labels that are points: with a point predicate each."""

    point_base: I8  # [A]: first item in label_point, -1 for none
    label_point: I4  # point predicate of a label, -1 for none
    attribute_point: I4  # [A+1]: first point predicate


class FlagLists(NamedTuple):
    """Labels to the flags, other than those of points, of the predicates that they make hold."""

    flag_base: I8  # [A]: first item in flag_start, -1 for none
    flag_start: I4  # [n+1]
    flag_test: I4  # predicates


class Slices(NamedTuple):
    """Labels to cells."""

    slice_start: I4  # [A+1]
    slice_label: I4  # first label of each slice


class Parts(NamedTuple):
    """What the keys of each table are made of."""

    table_part: I4  # [T+1]
    part_code: I4
    part_multiplier: I8
    table_offset: I8  # [T]


class Areas(NamedTuple):
    """Where the keys of each table lie."""

    table_area: I8  # [T]: first item in table_direct, or first entry in table_hash
    table_size: I8  # [T]: keys, or entries that a hash is looked up in
    table_places: I8  # [T]: items or entries, overflow included
    table_mode: U1  # [T]: shm.blob TABLE_*
    table_direct: I4  # blob word or -1
    table_hash: I8  # [2H]: entries of key and blob word (-1: free)


class Slots(NamedTuple):
    """Clusters of the slots, which an event opens without a key."""

    access_start: I4  # [S+1]: first cluster of each slot
    cluster_start: I8  # [C]: blob word
    cluster_partition: I4  # [C]


class Blobs(NamedTuple):
    """The blob of sections: the same memory as numbers of four sizes."""

    word: I4
    half: U2
    byte: U1
    long: U8


def blobs_of(word: I4) -> Blobs:
    """Return a blob, int32[], as numbers of all sizes."""
    whole = word[: len(word) // 2 * 2]
    return Blobs(word, word.view(np.uint16), word.view(np.uint8), whole.view(np.uint64))


class Tests(NamedTuple):
    """What literals mean that have no flag."""

    predicate_test: I4  # [4P]
    set_start: I4  # [K+1]
    set_label: I4


class Programs(NamedTuple):
    """Rows that are more than a conjunction."""

    program_start: I4  # [G+1]
    program_code: I4  # steps
    program_row: I4  # [G]


class MatchTables(NamedTuple):
    """What the kernel reads of a layout and of this worker's share; columns as in
    `shm.index.layout.LayoutView`."""

    points: Points
    flags: FlagLists
    slices: Slices
    attribute_table: I4  # [A+1]: first table that hangs off the attribute
    table_attribute: I4  # attributes that tables hang off, ascending
    part_codes: I4  # the distinct ones
    parts: Parts
    areas: Areas
    slots: Slots
    blobs: Blobs
    tests: Tests
    programs: Programs
    row_many: U1  # [R]
    many_max: int  # the largest of row_many
    has_labels: bool  # some predicate has no flag
    has_fronts: bool  # some section has a front
    label_shift: U1  # [A]: bits of a label that fronts do without
    is_exact: bool  # no two accesses have one key
    partition_mine: U1  # [P], 1 for the partitions of this shard


TABLE_GROUPS: dict[str, Any] = {
    "points": Points,
    "flags": FlagLists,
    "slices": Slices,
    "parts": Parts,
    "areas": Areas,
    "slots": Slots,
    "tests": Tests,
    "programs": Programs,
}
"""The fields of `MatchTables` that are groups of columns."""


class EventTables(NamedTuple):
    """An encoded batch; event-major."""

    entry_start: I8  # [n+1]
    entry_attribute: I4  # grouped within an event
    entry_label: I4  # distinct within an event and attribute
    bit_start: I8  # [n+1]
    bit: I4


class EventFacts(NamedTuple):
    """What literals are decided by; between events `label_of` is all 0, `flag` 0 and 1 in turn."""

    label_of: I4  # [A]: 0 missing, SEVERAL, or the label
    several: I8  # [2A]: first and last + 1 entry of an attribute with several values
    flag: U1  # [2F]: by literal of a predicate with a flag: holds


class Digits(NamedTuple):
    """What keys are computed from: while an event is probed, `digit_of` is right for all of `part_codes`."""

    digit_of: I4  # [2A]: by part code
    option_start: I4  # [2A]: by part code, for SEVERAL_DIGITS
    option_count: I4  # [2A]
    option_digit: I4  # [>= 3 * most entries of an event]


class Probes(NamedTuple):
    """Probes of tables on their way; PENDING_MAX of each sort."""

    direct_at: I8  # item of table_direct
    hash_key: I8
    hash_at: I8  # entry where the search starts
    hash_table: I4
    hash_combination: I8  # which of the table's combinations; -1: any


class PendingClusters(NamedTuple):
    """PendingClusters of the blob on their way; PENDING_MAX."""

    blob_at: I8
    blob_probe: I8  # pending hash probe that led there, -1: none


class Prefilters(NamedTuple):
    """What fronts are looked at by, and the entries that passed one."""

    least: U8  # [A]: seven bits of the attribute's label in each byte; between events 0
    most: U8  # [A]: 128 less those in each byte; between events 128
    row_at: I8  # [DEFERRED_MAX + largest section]: word of the entry's row
    target_at: I8  # word of its target
    head: I4  # of its section


class Survivors(NamedTuple):
    """Which entries of a section hold so far."""

    survivor: I4  # [largest section, and a word of marks]: those that do
    mark: U1  # [largest section, up to a word]: 1 for those that do
    mark_word: I8  # the same memory


class Scratch(NamedTuple):
    """Memory of one kernel thread."""

    facts: EventFacts
    flag_pair: U2  # [F]: the same memory as `EventFacts.flag`, both literals of a predicate at once
    digits: Digits
    cursor: I8  # [CURSOR_AND_EVENTS]
    event_points: I4  # [>= 2 * most entries of an event]: the points of two events, even and odd number
    key: I8  # [PENDING_MAX]
    probes: Probes
    clusters: PendingClusters
    kept: Survivors
    prefilters: Prefilters
    row_stamp: I8  # [R]
    program_stamp: I8  # [G]
