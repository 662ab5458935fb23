"""The inputs and working memory of the matching kernels, as named tuples of arrays.

`MatchTables` holds a layout's columns (`shm.segments.columns`), `EventTables` an encoded batch, and `Scratch`
the working memory of one thread for one layout. Helpers receive only the groups that they need, because every
array argument adds to the compile time.

- A *label* is the dictionary code of a value. A *point* is an equality predicate on one label.
- A *flag* is a byte that holds a literal's truth value for the current event.
- A hash or direct table's key has one *part* per attribute. Its *part code* is ``2 * attribute + by_cell``.
- A *digit* is an event's value for one part: its point, or a range cell that contains its label.
- A *slot* leads to clause clusters without a table lookup.

Comments give array lengths in brackets, for A attributes, T tables, R rows and n events.
"""

import sys
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1, U2, U8
from pubsub_cluster.workers.kernels.scalars import uintp

Index = uintp
"""An unsigned index for hot loops: Numba omits the check for a negative index."""

SEVERAL = -1
"""In `label_of`: the attribute has several values."""

SEEN_SIZE = 1 << 14
"""Bytes of the filter over an event's arrays. With 200 values, about one in 80 other labels passes it."""

NO_DIGIT, SEVERAL_DIGITS = -1, -2
PAIR_HOLDS, PAIR_FAILS = (1, 256) if sys.byteorder == "little" else (256, 1)
PENDING_MAX = 256
"""The most probes, and the most clusters, in flight at a time."""

CURSOR_ENTRY, CURSOR_TABLE, CURSOR_COMBINATION, CURSOR_STEP, CURSOR_CLUSTER = 0, 1, 2, 3, 4
CURSOR_SIZE = 5
CURSOR_POINTS, CURSOR_SINGLE = 5, 7
CURSOR_AND_EVENTS = 9
"""After the cursor come two items for each of the two events in flight (even and odd index): its number of
points, and whether all its attributes are single-valued.
"""


class Points(NamedTuple):
    """Maps labels to their equality predicates."""

    point_base: I8  # [A]: first item in label_point, -1 for none
    label_point: I4  # point predicate of a label, -1 for none
    attribute_point: I4  # [A+1]: first point predicate


class FlagLists(NamedTuple):
    """Maps labels to the flagged predicates, other than points, that they satisfy."""

    flag_base: I8  # [A]: first item in flag_start, -1 for none
    flag_start: I4  # [n+1]
    flag_test: I4  # predicates


class Slices(NamedTuple):
    """Maps labels to range cells."""

    slice_start: I4  # [A+1]
    slice_label: I4  # first label of each slice


class Parts(NamedTuple):
    """The parts of each table's key."""

    table_part: I4  # [T+1]
    part_code: I4
    part_multiplier: I8
    table_offset: I8  # [T]


class Areas(NamedTuple):
    """The storage of each table."""

    table_area: I8  # [T]: first item in table_direct, or first entry in table_hash
    table_size: I8  # [T]: keys, or entries that a hash is looked up in
    table_places: I8  # [T]: items or entries, overflow included
    table_mode: U1  # [T]: shm.blob TABLE_*
    table_direct: I4  # blob word or -1
    table_hash: I8  # [2H]: entries of key and blob word (-1: free)


class Slots(NamedTuple):
    """The clusters that an event reaches without a key."""

    access_start: I4  # [S+1]: first cluster of each slot
    cluster_start: I8  # [C]: blob word
    cluster_partition: I4  # [C]


class Blobs(NamedTuple):
    """The packed sections, viewed as integers of four widths."""

    word: I4
    half: U2
    byte: U1
    long: U8


def blobs_of(word: I4) -> Blobs:
    """Return the views of a blob."""
    whole = word[: len(word) // 2 * 2]
    return Blobs(word, word.view(np.uint16), word.view(np.uint8), whole.view(np.uint64))


class Tests(NamedTuple):
    """The label tests of predicates that have no flag."""

    predicate_test: I4  # [4P]
    set_start: I4  # [K+1]
    set_label: I4


class Programs(NamedTuple):
    """Subscriptions that are evaluated as Boolean programs instead of conjunctions."""

    program_start: I4  # [G+1]
    program_code: I4  # steps
    program_row: I4  # [G]


class MatchTables(NamedTuple):
    """A layout's columns (see `shm.index.layout.LayoutView`) and the partitions of this shard."""

    points: Points
    flags: FlagLists
    slices: Slices
    attribute_table: I4  # [A+1]: first table listed under the attribute
    table_attribute: I4  # attributes that have tables, ascending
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
    has_fronts: bool  # some section has a prefilter
    label_shift: U1  # [A]: low bits of a label that prefilters ignore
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
    entry_label: I4  # distinct and ascending within an event and attribute
    bit_start: I8  # [n+1]
    bit: I4


class EventFacts(NamedTuple):
    """The current event's labels and flags. Between events, labels are 0 and flags alternate 0 and 1."""

    label_of: I4  # [A]: 0 missing, SEVERAL, or the label
    several: I8  # [2A]: first and last + 1 entry of an attribute with several values
    flag: U1  # [2F]: by literal of a predicate with a flag: holds
    seen: U1  # [SEEN_SIZE]: 1 at the `seen_at` of each label of an attribute with several values


class Digits(NamedTuple):
    """The digits of the event being probed. `digit_of` is valid only for `MatchTables.part_codes`."""

    digit_of: I4  # [2A]: by part code
    option_start: I4  # [2A]: by part code, for SEVERAL_DIGITS
    option_count: I4  # [2A]
    option_digit: I4  # [>= 3 * most entries of an event]


class Probes(NamedTuple):
    """Table probes in flight. Each array has `PENDING_MAX` items."""

    direct_at: I8  # item of table_direct
    hash_key: I8
    hash_at: I8  # entry where the search starts
    hash_table: I4
    hash_combination: I8  # which of the table's combinations; -1: any


class PendingClusters(NamedTuple):
    """Clusters that have been prefetched and await checking, at most `PENDING_MAX`."""

    blob_at: I8
    blob_probe: I8  # pending hash probe that led there, -1: none


class Prefilters(NamedTuple):
    """The event's operands for block prefilters, and the candidates that passed one."""

    least: U8  # [A]: seven bits of the attribute's label in each byte; between events 0
    most: U8  # [A]: 128 minus those in each byte; between events 128
    row_at: I8  # [DEFERRED_MAX + largest section]: word of the entry's row
    target_at: I8  # word of its target
    head: I4  # of its section


class Survivors(NamedTuple):
    """The entries of a section that have passed every column so far."""

    survivor: I4  # [largest section, and a word of marks]: their indices
    mark: U1  # [largest section, up to a word]: 1 for each survivor
    mark_word: I8  # the same memory


class Scratch(NamedTuple):
    """The working memory of one kernel thread."""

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
