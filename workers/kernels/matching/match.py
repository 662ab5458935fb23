"""Matches encoded events against a layout: the hot loop, and the second phase in the papers.

Each stage runs over all tables of an event, so that independent cache misses overlap:

1. Write the event's digits (`scatter`).
2. Compute the keys and prefetch their table entries (`probe`).
3. Read the entries, add the clusters of slots, and prefetch all clusters (`probe`).
4. Write labels and flags, search directories (`directory`), check sections (`check`) and output the
   rows (`emit`).

Two events are in flight: stages 1 and 2 of the next event run between stages 3 and 4 of this one. Per-event
stamps ensure that a row is emitted, and a program evaluated, at most once.
"""

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.index.blob import (
    COLUMN_SHIFT,
    ENTRY_MASK,
    FLAG_MASK,
    FLAG_SHIFT,
    HEAD_DIRECTORY,
    HEAD_LABELS,
    HEAD_LONG,
    HEAD_MORE,
    HEAD_NOT_SIMPLE,
    HEAD_ONCE,
    LINE_WORDS,
    MANY_CLAUSES,
    MANY_KEYS,
    UNIFORM_SHIFT,
)
from pubsub_cluster.workers.kernels._jit import OK, OVERFLOW, kernel, leaf
from pubsub_cluster.workers.kernels.matching.arguments import (
    Emitter,
    EventEntries,
    FactWriter,
    KeyTables,
    LiteralInputs,
    PrefetchLines,
    ProbeOptions,
    ProbeState,
    SlotTables,
)
from pubsub_cluster.workers.kernels.matching.check import check_flags, check_section, digits_match
from pubsub_cluster.workers.kernels.matching.directory import NO_NODE, next_section
from pubsub_cluster.workers.kernels.matching.emit import (
    emit_column,
    emit_columns,
    emit_deferred,
    emit_flags,
    emit_rows,
    emit_uniform,
    emit_unique,
)
from pubsub_cluster.workers.kernels.matching.prefilter import (
    DEFERRED_MAX,
    clear_prefilters,
    defer_candidates,
    prefetch_prefilter,
    prefilter_offsets,
    write_prefilters,
)
from pubsub_cluster.workers.kernels.matching.probe import collect_probes, collect_slots, resolve_probes
from pubsub_cluster.workers.kernels.matching.scatter import (
    clear_digits,
    clear_labels,
    flag_points,
    set_flags,
    write_digits,
    write_labels,
)
from pubsub_cluster.workers.kernels.scalars import boolean, int32, int64, uint16
from pubsub_cluster.workers.kernels.tables import (
    CURSOR_POINTS,
    CURSOR_SINGLE,
    CURSOR_SIZE,
    PAIR_FAILS,
    PAIR_HOLDS,
    SEVERAL,
    Blobs,
    Digits,
    EventFacts,
    EventTables,
    Index,
    MatchTables,
    Parts,
    PendingClusters,
    Points,
    Prefilters,
    Probes,
    Scratch,
    Slices,
    Survivors,
)

ONE_UNIFORM = HEAD_ONCE | 1 << UNIFORM_SHIFT
"""The head of a section with only one uniform column, ignoring its entry count and HEAD_MORE."""

FEW_ENTRIES = 16

AHEAD = 8
"""The prefetch distance for prefilters, in clusters."""


@leaf
def is_closed(start: int, probe: int, blob: I4, parts: Parts, probes: Probes, digits: Digits) -> bool:
    """Return whether a probe reached the section at `start` only through a key collision."""
    head = blob[start]
    if (head & HEAD_LABELS) == 0:
        return False
    at = start + (6 if (head & HEAD_LONG) != 0 else 2)
    table, combination = probes.hash_table[probe], probes.hash_combination[probe]
    return not digits_match(at, table, combination, blob, parts, digits)


@leaf
def check_clusters(
    pending: int,
    blobs: Blobs,
    emitter: Emitter,
    inputs: LiteralInputs,
    probing: tuple[Parts, Digits, Probes],
    clusters: PendingClusters,
    checking: tuple[Survivors, Prefilters, bool],
    out: tuple[I4, int, int],
) -> int:
    """Check the pending clusters and emit their matches; return the new count, as `emit_rows` does.

    `out` is (rows, count, the event's stamp).
    """
    kept, prefilters, prefetch_ahead = checking
    out_row, count, stamp = out
    parts, digits, probes = probing
    blob, survivor, facts = blobs.word, kept.survivor, inputs.facts
    all_once = emitter.once_from > MANY_CLAUSES and emitter.programs.program_row.shape[0] == 0
    deferred = int64(0)
    number, node = int64(-1), int64(NO_NODE)
    while True:
        if node == NO_NODE:
            number += 1
            if number >= pending:
                break
            start = clusters.blob_at[Index(number)]
            if prefetch_ahead and number + AHEAD < pending:
                prefetch_prefilter(clusters.blob_at[Index(number + AHEAD)], blob)
        else:
            start, node, _ = next_section(node, blob, facts, inputs.entry_label)
            if node == NO_NODE:
                continue
        while True:
            head = blob[Index(start)]
            if head < 0:
                if head == HEAD_DIRECTORY:
                    node = start + 1
                    break
                before, offsets = deferred, prefilter_offsets(start, head, blob)
                deferred = defer_candidates(offsets, head, blobs, prefilters, deferred)
                if (head & HEAD_LABELS) != 0 and deferred > before:
                    probe = clusters.blob_probe[Index(number)]
                    deferred = before if is_closed(start, probe, blob, parts, probes, digits) else deferred
                if deferred > DEFERRED_MAX:
                    count = emit_deferred(
                        deferred, blobs, emitter, inputs, (kept, prefilters), (out_row, count, stamp)
                    )
                    deferred = int64(0)
                if (head & HEAD_MORE) == 0:
                    break
                start = offsets.targets + int64(head & ENTRY_MASK)
                start += -start & (LINE_WORDS - 1)
                continue
            entry_count = int64(head & ENTRY_MASK)
            found = int64(0)
            label = int32(SEVERAL)
            is_once = all_once or (head & HEAD_ONCE) != 0
            is_few = is_once and entry_count <= min(FEW_ENTRIES, out_row.shape[0] - count - 4)
            if (head & ~(ENTRY_MASK | HEAD_MORE)) == ONE_UNIFORM:
                label = facts.label_of[Index(blob[Index(start + 1)] >> COLUMN_SHIFT)]
            if label != SEVERAL and is_few:
                count, targets = emit_uniform(start, entry_count, int64(label), blobs, (out_row, count))
            elif (head & HEAD_NOT_SIMPLE) == 0:
                columns = int64(head >> FLAG_SHIFT) & FLAG_MASK
                if is_few and entry_count <= 4:
                    shape = entry_count, columns
                    count, targets = emit_flags(start, shape, blob, facts.flag, (out_row, count))
                elif is_few and columns == 1:
                    count, targets = emit_column(start, entry_count, blob, facts.flag, (out_row, count))
                elif is_once and columns > 1 and entry_count <= out_row.shape[0] - count:
                    shape = entry_count, columns
                    count, targets = emit_columns(start, shape, blob, facts.flag, survivor, (out_row, count))
                else:
                    found, targets = check_flags(start, blob, facts.flag, survivor)
            else:
                found, targets = check_section(start, blobs, inputs, kept)
                probe = clusters.blob_probe[Index(number)]
                if found > 0 and is_closed(start, probe, blob, parts, probes, digits):
                    found = int64(0)
            if found > 0:
                if is_once:
                    count = emit_unique(found, targets, blob, survivor, (out_row, count))
                else:
                    count = emit_rows(
                        found, targets, blob, survivor, emitter, inputs, stamp, (out_row, count)
                    )
            if (head & HEAD_MORE) == 0:
                break
            start = targets + entry_count
    if deferred > 0:
        count = emit_deferred(deferred, blobs, emitter, inputs, (kept, prefilters), (out_row, count, stamp))
    return count


@leaf
def begin_event(
    event: int,
    ahead: int,
    tables: tuple[Points, Slices, I4],
    entries: EventEntries,
    event_points: I4,
    digits: Digits,
    cursor: I8,
) -> None:
    """Replace the digits of event `ahead` (-1: unknown) with those of `event`, and reset the cursor."""
    points, slices, part_codes = tables
    clear_digits(ahead, entries, part_codes, digits.digit_of)
    turn = event & 1
    offset = turn * (event_points.shape[0] >> 1)
    found, is_single = write_digits(event, points, slices, entries, (event_points, offset), digits)
    for at in range(CURSOR_SIZE):
        cursor[at] = 0
    cursor[Index(CURSOR_POINTS + turn)] = found
    cursor[Index(CURSOR_SINGLE + turn)] = 1 if is_single else 0


@leaf
def write_facts(
    event: int, pair: int, entries: EventEntries, bits: tuple[I8, I4], writer: FactWriter, facts: EventFacts
) -> None:
    """Set an event's flags and labels if `pair` is PAIR_HOLDS, or clear them if it is PAIR_FAILS."""
    attribute_point, flags, has_labels, point_list, cursor, flag_pair, has_fronts, label_shift, prefilters = (
        writer
    )
    turn = event & 1
    first = turn * (point_list.shape[0] >> 1)
    flag_points((point_list, first, cursor[Index(CURSOR_POINTS + turn)]), pair, flag_pair)
    set_flags(event, entries, bits, attribute_point, flags, flag_pair, pair)
    if has_labels:
        span = entries.start[event], entries.start[event + 1]
        if pair == PAIR_HOLDS:
            write_labels(span, entries.attribute, entries.label, facts)
        else:
            clear_labels(span, entries.attribute, entries.label, facts)
        if has_fronts:
            if pair == PAIR_HOLDS:
                write_prefilters(span, entries.attribute, entries.label, label_shift, prefilters)
            else:
                clear_prefilters(span, entries.attribute, prefilters)


@leaf
def once_from_of(is_single: int, many_max: int) -> int:
    """Return `Emitter.once_from` for an event; above MANY_CLAUSES if no row needs deduplication."""
    once_from = MANY_CLAUSES if is_single != 0 else MANY_KEYS
    return int64(once_from if many_max >= once_from else MANY_CLAUSES + 1)


@kernel
def match_events(
    tables: MatchTables,
    events: EventTables,
    scratch: Scratch,
    start: tuple[int, int, bool, bool],
    out_row: I4,
    out_start: I8,
) -> tuple[int, int]:
    """Match a batch, writing the layout rows of event e to ``out_row[out_start[e]:out_start[e + 1]]``.

    `start` is (first event, stamp base, whether to prefetch, whether this shard owns all partitions). The
    stamps ``base + event`` must be unused, and the caller sets `out_start` for the first event.

    Returns OK and the event count, or OVERFLOW and the event to resume from with a larger `out_row`.
    """
    first_event, stamp_base, use_prefetch, all_mine = start
    entries = EventEntries(events.entry_start, events.entry_attribute, events.entry_label)
    points, areas, owned = tables.points, tables.areas, tables.partition_mine
    digits, facts, cursor = scratch.digits, scratch.facts, scratch.cursor
    probes, clusters, event_points = scratch.probes, scratch.clusters, scratch.event_points
    key_tables = KeyTables(
        tables.parts, areas, tables.attribute_table, tables.table_attribute, points.attribute_point
    )
    known = points, tables.slices, tables.part_codes
    slot_tables = SlotTables(tables.slots, points, tables.blobs.word)
    bits = events.bit_start, events.bit
    writer = FactWriter(
        points.attribute_point,
        tables.flags,
        tables.has_labels,
        event_points,
        cursor,
        scratch.flag_pair,
        tables.has_fronts,
        tables.label_shift,
        scratch.prefilters,
    )
    lines = PrefetchLines(use_prefetch, not tables.has_fronts)
    checking = scratch.kept, scratch.prefilters, use_prefetch and tables.has_fronts
    options = ProbeOptions(use_prefetch, all_mine)
    count = int64(out_start[first_event])
    event, ahead, stop = int64(first_event), int64(-1), int64(events.entry_start.shape[0] - 1)
    probe_counts = int64(0), int64(0)
    is_probed = False
    # Cast, so that Numba does not specialise callees on a literal type.
    tables_done = boolean(False)
    is_new = True
    while event < stop:
        is_checked, done, pending = is_probed, True, int64(0)
        if is_probed:
            pending = resolve_probes(probe_counts, areas, slot_tables.blob, probes, clusters, lines)
            done = tables_done
            if done and slot_tables.slots.cluster_start.shape[0] != 0:
                slot_options = lines, all_mine
                pending, done = collect_slots(
                    event, pending, slot_tables, events, cursor, clusters, owned, slot_options
                )
        # Probe the next event before checking this one, unless this one's digits are still needed.
        target = event + 1 if is_checked and done else event
        is_probed = target < stop and (not is_checked or (done and tables.is_exact))
        if is_probed:
            if ahead < target:
                begin_event(target, ahead, known, entries, event_points, digits, cursor)
                ahead, tables_done = target, False
            probing = ProbeState(digits, probes, scratch.key, cursor, tables_done)
            probe_counts, tables_done = collect_probes(target, entries, key_tables, probing, owned, options)
        if is_checked:
            if is_new:
                write_facts(event, uint16(PAIR_HOLDS), entries, bits, writer, facts)
            is_new = done
            once_from = once_from_of(cursor[CURSOR_SINGLE + (event & 1)], tables.many_max)
            emitter = Emitter(
                tables.row_many, scratch.row_stamp, tables.programs, scratch.program_stamp, once_from
            )
            out = out_row, count, stamp_base + event
            inputs, closing = (
                LiteralInputs(tables.tests, facts, entries.label),
                (tables.parts, digits, probes),
            )
            count = check_clusters(pending, tables.blobs, emitter, inputs, closing, clusters, checking, out)
            if done:
                write_facts(event, uint16(PAIR_FAILS), entries, bits, writer, facts)
                if count > out_row.shape[0]:
                    return OVERFLOW, event
                event += 1
                out_start[event] = count
    return OK, event
