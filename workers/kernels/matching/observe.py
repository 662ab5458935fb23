"""Counts the work of matching: keys probed, clusters visited and candidates in them.

Runs the probing stages of `match` and searches directories, but checks no entry. The candidates are the
entries of the sections that `match` would check, plus the directory nodes that it would test. Workers sample
a few events with it periodically.
"""

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.index.blob import (
    ENTRY_MASK,
    FLAG_MASK,
    FLAG_SHIFT,
    HEAD_DIRECTORY,
    HEAD_LABELS,
    HEAD_LONG,
    HEAD_MORE,
    HEAD_NARROW,
    HEAD_RUNS,
    INTERVAL_MASK,
    INTERVAL_SHIFT,
    LINE_WORDS,
    TEST_MASK,
    TEST_SHIFT,
    UNIFORM_MASK,
    UNIFORM_SHIFT,
)
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.matching.arguments import (
    EventEntries,
    KeyTables,
    PrefetchLines,
    ProbeOptions,
    ProbeState,
    SlotTables,
)
from pubsub_cluster.workers.kernels.matching.check import interval_words
from pubsub_cluster.workers.kernels.matching.directory import NO_NODE, next_section
from pubsub_cluster.workers.kernels.matching.prefilter import prefilter_offsets
from pubsub_cluster.workers.kernels.matching.probe import collect_probes, collect_slots, resolve_probes
from pubsub_cluster.workers.kernels.matching.scatter import (
    clear_digits,
    clear_labels,
    write_digits,
    write_labels,
)
from pubsub_cluster.workers.kernels.matching.uniform import uniform_parts
from pubsub_cluster.workers.kernels.scalars import boolean, int64
from pubsub_cluster.workers.kernels.tables import (
    CURSOR_SIZE,
    EventFacts,
    EventTables,
    MatchTables,
    PendingClusters,
    Scratch,
)

PROBES, PLACES, CANDIDATES = 0, 1, 2
KINDS = 3


@leaf
def targets_of(start: int, blob: I4) -> int:
    """Return the word of the first target of a section (`shm.index.blob` has the form)."""
    head = blob[start]
    if head < 0:
        return prefilter_offsets(start, head, blob).targets
    entry_count = int64(head & ENTRY_MASK)
    flag_columns = int64((head >> FLAG_SHIFT) & FLAG_MASK)
    uniform_columns = int64((head >> UNIFORM_SHIFT) & UNIFORM_MASK)
    interval_columns = int64((head >> INTERVAL_SHIFT) & INTERVAL_MASK)
    test_columns = int64((head >> TEST_SHIFT) & TEST_MASK)
    at = int64(start) + 1
    if (head & HEAD_LONG) != 0:
        flag_columns, uniform_columns = int64(blob[at]), int64(blob[at + 1])
        interval_columns, test_columns = int64(blob[at + 2]), int64(blob[at + 3])
        at += 4
    if (head & HEAD_LABELS) != 0:
        at += 1 + blob[at]
    word_columns = flag_columns + test_columns
    if (head & HEAD_RUNS) != 0:
        at += 1 + 2 * blob[at]
        word_columns -= 1
    for _ in range(uniform_columns):
        at = uniform_parts(at, entry_count, blob).stop
    words = interval_words(entry_count, (head & HEAD_NARROW) != 0)
    return at + word_columns * entry_count + interval_columns * words


@routine
def candidates_at(start: int, blob: I4, facts: EventFacts, entry_label: I4) -> int:
    """Return the entries of the sections that the event opens in a cluster, plus the nodes that it tests."""
    total = int64(0)
    while blob[start] != HEAD_DIRECTORY:
        head = blob[start]
        total += head & ENTRY_MASK
        if (head & HEAD_MORE) == 0:
            return total
        start = targets_of(start, blob) + (head & ENTRY_MASK)
        if head < 0:
            start += -start & (LINE_WORDS - 1)
    node = start + 1
    while node != NO_NODE:
        start, node, tested = next_section(node, blob, facts, entry_label)
        total += tested
        if node != NO_NODE:
            total += blob[start] & ENTRY_MASK
    return total


@leaf
def table_of_item(item: int, direct_area: I8, direct_table: I4) -> int:
    """Return the table that an item of `table_direct` belongs to; areas are ascending."""
    lo = 0
    hi = direct_area.shape[0]
    while hi - lo > 1:
        mid = (lo + hi) >> 1
        if direct_area[mid] <= item:
            lo = mid
        else:
            hi = mid
    return int64(direct_table[lo])


@leaf
def count_clusters(
    line: int, first: int, stop: int, seen: tuple[PendingClusters, I4, EventFacts, I4], work: I8
) -> None:
    """Add the pending clusters [first, stop) to row `line` of `work`."""
    clusters, blob, facts, entry_label = seen
    for number in range(first, stop):
        work[line, PLACES] += 1
        work[line, CANDIDATES] += candidates_at(clusters.blob_at[number], blob, facts, entry_label)


@kernel
def observe_events(
    tables: MatchTables,
    events: EventTables,
    scratch: Scratch,
    stop: int,
    all_mine: bool,
    direct: tuple[I8, I4],
    work: I8,
) -> None:
    """Add the work for the first `stop` events to `work`.

    `work` has `KINDS` columns, a row per table and a last row for the slots. `direct` is (area, table) of the
    direct tables, sorted by area.
    """
    never = boolean(False)  # not a literal type; see `match_events`
    options, lines = ProbeOptions(never, all_mine), PrefetchLines(never, never)
    slot_options = lines, all_mine
    direct_area, direct_table = direct
    slots = work.shape[0] - 1
    entries = EventEntries(events.entry_start, events.entry_attribute, events.entry_label)
    points, areas, blob, owned = tables.points, tables.areas, tables.blobs.word, tables.partition_mine
    digits = scratch.digits
    cursor, probes, clusters = scratch.cursor, scratch.probes, scratch.clusters
    key_tables = KeyTables(
        tables.parts, areas, tables.attribute_table, tables.table_attribute, points.attribute_point
    )
    slot_tables = SlotTables(tables.slots, points, blob)
    seen = clusters, blob, scratch.facts, entries.label
    for event in range(stop):
        clear_digits(event - 1, entries, tables.part_codes, digits.digit_of)
        write_digits(event, points, tables.slices, entries, (scratch.event_points, int64(0)), digits)
        span = entries.start[event], entries.start[event + 1]
        write_labels(span, entries.attribute, entries.label, scratch.facts)
        for at in range(CURSOR_SIZE):
            cursor[at] = 0
        tables_done = never
        while not tables_done:
            probing = ProbeState(digits, probes, scratch.key, cursor, tables_done)
            (direct_count, hash_count), tables_done = collect_probes(
                event, entries, key_tables, probing, owned, options
            )
            # Resolve probes singly, to attribute each cluster to its table.
            for number in range(direct_count):
                line = table_of_item(probes.direct_at[number], direct_area, direct_table)
                work[line, PROBES] += 1
                probes.direct_at[0] = probes.direct_at[number]
                alone = int64(1), int64(0)
                found = resolve_probes(alone, areas, blob, probes, clusters, lines)
                count_clusters(line, int64(0), found, seen, work)
            for number in range(hash_count):
                line = int64(probes.hash_table[number])
                work[line, PROBES] += 1
                probes.hash_key[0], probes.hash_at[0] = probes.hash_key[number], probes.hash_at[number]
                alone = int64(0), int64(1)
                found = resolve_probes(alone, areas, blob, probes, clusters, lines)
                count_clusters(line, int64(0), found, seen, work)
        done = tables.slots.cluster_start.shape[0] == 0
        while not done:
            pending, done = collect_slots(
                event, int64(0), slot_tables, events, cursor, clusters, owned, slot_options
            )
            count_clusters(int64(slots), int64(0), pending, seen, work)
        clear_labels(span, entries.attribute, entries.label, scratch.facts)
