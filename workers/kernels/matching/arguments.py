"""Argument groups that the matching kernels pass to their helpers. Compiled code builds them at no cost."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1, U2
from pubsub_cluster.workers.kernels.tables import (
    Areas,
    Digits,
    EventFacts,
    FlagLists,
    Parts,
    Points,
    Prefilters,
    Probes,
    Programs,
    Slots,
    Tests,
)


class EventEntries(NamedTuple):
    """The values of an encoded batch, as in `EventTables`."""

    start: I8
    attribute: I4
    label: I4


class KeyTables(NamedTuple):
    """The parts of `MatchTables` from which keys are computed."""

    parts: Parts
    areas: Areas
    attribute_table: I4
    table_attribute: I4
    attribute_point: I4


class SlotTables(NamedTuple):
    """The parts of `MatchTables` that lead to clusters without a key."""

    slots: Slots
    points: Points
    blob: I4


class ProbeState(NamedTuple):
    """The parts of `Scratch` that probing uses."""

    digits: Digits
    probes: Probes
    key: I8
    cursor: I8
    is_done: bool  # all of the event's probes have been queued


class ProbeOptions(NamedTuple):
    """Whether to prefetch table entries, and whether this shard owns every partition."""

    prefetch: bool
    all_mine: bool


class PrefetchLines(NamedTuple):
    """Which cache lines of a cluster to prefetch; `second` applies only with `first`."""

    first: bool
    second: bool


class LiteralInputs(NamedTuple):
    """Everything needed to evaluate a literal on the current event."""

    tests: Tests
    facts: EventFacts
    entry_label: I4


class SectionShape(NamedTuple):
    """The size of a section and its number of columns of each kind."""

    entry_count: int
    flag_columns: int
    interval_columns: int
    test_columns: int
    is_narrow: bool  # intervals are stored in 16 bits


class UniformColumn(NamedTuple):
    """The decoded header of a uniform column. Positions are words of the blob."""

    code: int
    common: int  # the bound that all entries share, if only the other one is stored
    data: int
    stop: int


class PrefilterOffsets(NamedTuple):
    """Where the parts of a prefiltered section start, in words of the blob."""

    blocks: int
    rows: int
    targets: int
    row_words: int  # the size of one row


class FactWriter(NamedTuple):
    """The tables and scratch arrays with which an event's flags and labels are set."""

    attribute_point: I4
    flags: FlagLists
    has_labels: bool
    event_points: I4
    cursor: I8
    flag_pair: U2
    has_fronts: bool
    label_shift: U1
    prefilters: Prefilters


class Emitter(NamedTuple):
    """The state that emits each row, and evaluates each program, at most once per event."""

    row_many: U1
    row_stamp: I8
    programs: Programs
    program_stamp: I8
    once_from: int  # rows whose `row_many` is at least this are deduplicated
