"""Finds the clause clusters that may contain an event's matches.

`collect_probes` computes keys from the event's digits and prefetches their table entries. `resolve_probes`
reads the entries and prefetches the clusters, and `collect_slots` adds those that need no key. Collection
stops when a queue is full and resumes from `Scratch.cursor`, so a few kilobytes suffice for any event.

A key part has several *options* if its attribute is multi-valued or its value lies in two cells. The table is
then probed with every combination of options, or scanned if that is shorter.
"""

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.shm.index import blob
from pubsub_cluster.shm.index.blob import LINE_WORDS, TABLE_DIRECT, TABLE_SAME_PREFIX
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.matching.arguments import (
    EventEntries,
    KeyTables,
    PrefetchLines,
    ProbeOptions,
    ProbeState,
    SlotTables,
)
from pubsub_cluster.workers.kernels.matching.keys import combination_count, expand_keys, list_keys
from pubsub_cluster.workers.kernels.matching.scatter import point_of
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int32, int64
from pubsub_cluster.workers.kernels.tables import (
    CURSOR_CLUSTER,
    CURSOR_COMBINATION,
    CURSOR_ENTRY,
    CURSOR_STEP,
    CURSOR_TABLE,
    NO_DIGIT,
    PENDING_MAX,
    SEVERAL_DIGITS,
    Areas,
    EventTables,
    Index,
    Parts,
    PendingClusters,
    Points,
    Probes,
    Slots,
)

mix_key = leaf(blob.mix_key)
partition_of = leaf(blob.partition_of)


@leaf
def prefix_of(table: int, parts: Parts, digit_of: I4) -> tuple[int, int]:
    """Return the key without its last part, and `NO_DIGIT`, `SEVERAL_DIGITS` or 0 (one digit per part)."""
    key = int64(0)
    state = int32(0)
    for part in range(parts.table_part[Index(table)], parts.table_part[Index(table + 1)] - 1):
        digit = digit_of[Index(parts.part_code[Index(part)])]
        if digit == NO_DIGIT:
            return int64(0), int32(NO_DIGIT)
        if digit == SEVERAL_DIGITS:
            state = int32(SEVERAL_DIGITS)
        key += digit * parts.part_multiplier[Index(part)]
    return key, state


@leaf
def is_owned(table: int, mixed: int, owned: U1) -> int:
    """Return 1 if this shard owns a key, else 0.

    Callers add the result instead of branching: a misprediction would cost more than the probe.
    """
    return int64(owned[Index(partition_of(table, mixed, owned.shape[0]))])


@leaf
def add_probe(
    probe: tuple[int, int, int, int],
    counts: tuple[int, int],
    areas: Areas,
    owned: U1,
    probes: Probes,
    options: ProbeOptions,
) -> tuple[int, int]:
    """Queue `probe` = (table, mode, key, combination) if this shard owns it.

    `counts` and the result are the numbers of pending (direct, hash) probes.
    """
    table, mode, key, combination = probe
    direct_count, hash_count = counts
    use_prefetch, all_mine = options
    if (mode & TABLE_DIRECT) != 0:
        at = areas.table_area[Index(table)] + key
        probes.direct_at[Index(direct_count)] = at
        if all_mine:
            if use_prefetch:
                prefetch(areas.table_direct, at)
            return direct_count + 1, hash_count
        one = is_owned(table, mix_key(key), owned)
        if use_prefetch:
            prefetch(areas.table_direct, at * one)
        return direct_count + one, hash_count
    at = areas.table_area[Index(table)] + (mix_key(key) & (areas.table_size[Index(table)] - 1))
    probes.hash_key[Index(hash_count)] = key
    probes.hash_at[Index(hash_count)] = at
    probes.hash_table[Index(hash_count)] = table
    probes.hash_combination[Index(hash_count)] = combination
    one = int64(1) if all_mine else is_owned(table, mix_key(key), owned)
    if use_prefetch:
        prefetch(areas.table_hash, 2 * at * one)
    return direct_count, hash_count + one


@leaf
def add_direct(
    table: int, found: int, count: int, areas: Areas, key: I8, probes: Probes, use_prefetch: bool
) -> int:
    """Queue `found` keys as direct probes without checking ownership; return the new count."""
    area = areas.table_area[Index(table)]
    for number in range(found):
        at = area + key[Index(number)]
        probes.direct_at[Index(count + number)] = at
        if use_prefetch:
            prefetch(areas.table_direct, at)
    return count + found


@leaf
def is_missing(attribute: int, digit_of: I4) -> bool:
    """Return whether the event has no digit for an attribute."""
    code = 2 * attribute
    return (digit_of[Index(code)] & digit_of[Index(code + 1)]) == NO_DIGIT


@leaf
def collect_combinations(
    table_mode: tuple[int, int],
    counts: tuple[int, int],
    done: int,
    key_tables: KeyTables,
    probing: ProbeState,
    owned: U1,
    options: ProbeOptions,
) -> tuple[tuple[int, int], int, bool]:
    """Queue the probes of a table with several options, skipping the first `done` combinations.

    Returns the (direct, hash) counts, the resume position (0 when finished) and whether the queue had space.
    """
    table, mode = table_mode
    direct_count, hash_count = counts
    parts, areas, attribute_point = key_tables.parts, key_tables.areas, key_tables.attribute_point
    digits, probes, scratch_key = probing.digits, probing.probes, probing.key
    capacity = PENDING_MAX - direct_count - hash_count
    total = combination_count(table, parts, digits)
    if total > capacity and (total <= PENDING_MAX or capacity == 0):
        return (direct_count, hash_count), done, False
    first = int64(0)
    found = total
    if total <= PENDING_MAX:
        expand_keys(table, parts, digits, scratch_key)
    else:
        span = total, done, capacity
        found, first, done = list_keys(table, span, parts, areas, attribute_point, digits, scratch_key)
    if options.all_mine and (mode & TABLE_DIRECT) != 0:
        direct_count = add_direct(table, found, direct_count, areas, scratch_key, probes, options.prefetch)
        found = int64(0)
    for at in range(found):
        combination = first + at if first >= 0 else first
        direct_count, hash_count = add_probe(
            (table, mode, scratch_key[Index(at)], combination),
            (direct_count, hash_count),
            areas,
            owned,
            probes,
            options,
        )
    return (direct_count, hash_count), done, True


@leaf
def collect_probes(
    event: int,
    entries: EventEntries,
    key_tables: KeyTables,
    probing: ProbeState,
    owned: U1,
    options: ProbeOptions,
) -> tuple[tuple[int, int], bool]:
    """Queue an event's probes from the cursor on, until all are queued or the queue is full.

    Returns the (direct, hash) counts and whether all are queued.
    """
    parts, areas, attribute_table, table_attribute, _ = key_tables
    digits, probes, _, cursor, is_done = probing
    entry_start, entry_attribute, _ = entries
    start = int64(cursor[CURSOR_TABLE])
    done = int64(cursor[CURSOR_COMBINATION])
    direct_count = int64(0)
    hash_count = int64(0)
    # Iterate over the attributes that have tables or over the event's, whichever are fewer.
    first_entry = entry_start[event]
    count = int64(entry_start[event + 1] - first_entry)
    by_table = table_attribute.shape[0] <= count
    if by_table:
        count = int64(table_attribute.shape[0])
    if is_done:
        count = int64(0)
    for number in range(cursor[CURSOR_ENTRY], count):
        attribute = (
            table_attribute[Index(number)] if by_table else entry_attribute[Index(first_entry + number)]
        )
        if by_table and is_missing(attribute, digits.digit_of):
            continue
        table = max(start, int64(attribute_table[Index(attribute)]))
        stop = int64(attribute_table[Index(attribute + 1)])
        prefix = int64(0)
        state = int32(NO_DIGIT)
        is_known = False
        while table < stop:
            mode = areas.table_mode[Index(table)]
            if not is_known or (mode & TABLE_SAME_PREFIX) == 0:
                prefix, state = prefix_of(table, parts, digits.digit_of)
                is_known = True
            part = Index(parts.table_part[Index(table + 1)] - 1)
            digit = digits.digit_of[Index(parts.part_code[part])]
            capacity = PENDING_MAX - direct_count - hash_count
            if (state | digit) >= 0 and capacity > 0:
                key = prefix + digit * parts.part_multiplier[part] - parts.table_offset[Index(table)]
                direct_count, hash_count = add_probe(
                    (table, mode, key, int64(0)), (direct_count, hash_count), areas, owned, probes, options
                )
                table += 1
                continue
            if state == NO_DIGIT or digit == NO_DIGIT:
                table += 1
                continue
            counts, done, has_capacity = collect_combinations(
                (table, mode), (direct_count, hash_count), done, key_tables, probing, owned, options
            )
            direct_count, hash_count = counts
            if not has_capacity:
                cursor[CURSOR_ENTRY] = number
                cursor[CURSOR_TABLE] = table
                cursor[CURSOR_COMBINATION] = done
                return counts, False
            table += 1 if done == 0 else 0
        # Further values of this attribute must not probe its tables again.
        start = max(start, stop)
    return (direct_count, hash_count), True


@leaf
def add_blob(
    position: int,
    probe: int,
    count: int,
    blob_words: I4,
    clusters: PendingClusters,
    use_prefetch: PrefetchLines,
) -> int:
    """Queue and prefetch the cluster at `position`; return the new count."""
    clusters.blob_at[Index(count)] = position
    clusters.blob_probe[Index(count)] = probe
    if use_prefetch.first:
        prefetch(blob_words, position)
        if use_prefetch.second:
            prefetch(blob_words, position + LINE_WORDS)
    return count + 1


@leaf
def resolve_probes(
    counts: tuple[int, int],
    areas: Areas,
    blob_words: I4,
    probes: Probes,
    clusters: PendingClusters,
    use_prefetch: PrefetchLines,
) -> int:
    """Read the pending (direct, hash) probes and queue the clusters found; return their count."""
    direct_count, hash_count = counts
    count = int64(0)
    for probe in range(direct_count):
        position = int64(areas.table_direct[Index(probes.direct_at[Index(probe)])])
        if position >= 0:
            count = add_blob(position, int64(-1), count, blob_words, clusters, use_prefetch)
    for probe in range(hash_count):
        key = probes.hash_key[Index(probe)]
        at = 2 * probes.hash_at[Index(probe)]
        position = areas.table_hash[Index(at + 1)]
        while position >= 0:
            if areas.table_hash[Index(at)] == key:
                count = add_blob(position, int64(probe), count, blob_words, clusters, use_prefetch)
                break
            at += 2
            position = areas.table_hash[Index(at + 1)]
    return count


@leaf
def step_count(event: int, slots: Slots, attribute_count: int, events: EventTables) -> int:
    """Return how many steps `slot_of_step` has: one per entry and bit, one for always, and one per entry.

    The last ones are left out where all clusters of "present" slots are empty.
    """
    entry_count = events.entry_start[event + 1] - events.entry_start[event]
    once = entry_count + events.bit_start[event + 1] - events.bit_start[event] + 1
    always = slots.access_start.shape[0] - 2
    if slots.access_start[always] == slots.access_start[always - attribute_count]:
        return once
    return once + entry_count


@leaf
def slot_of_step(step: int, event: int, points: Points, slot_count: int, events: EventTables) -> int:
    """Return the slot of one step of an event, -1 for none: points, bits, always, "present" slots."""
    first = events.entry_start[event]
    entry_count = events.entry_start[event + 1] - first
    if step < entry_count:
        return int64(point_of(events.entry_attribute[first + step], events.entry_label[first + step], points))
    attribute_count = points.attribute_point.shape[0] - 1
    always = slot_count - 1
    step -= entry_count
    at = events.bit_start[event] + step
    if at < events.bit_start[event + 1]:
        return int64(points.attribute_point[attribute_count] + events.bit[at])
    step -= events.bit_start[event + 1] - events.bit_start[event]
    if step == 0:
        return int64(always)
    attribute = events.entry_attribute[first + step - 1]
    if step > 1 and events.entry_attribute[first + step - 2] == attribute:
        return int64(-1)
    return int64(always - attribute_count + attribute)


@leaf
def collect_slots(
    event: int,
    count: int,
    slot_tables: SlotTables,
    events: EventTables,
    cursor: I8,
    clusters: PendingClusters,
    owned: U1,
    options: tuple[PrefetchLines, bool],
) -> tuple[int, bool]:
    """Queue the clusters of an event's slots from the cursor on; return (new count, whether finished)."""
    slots, points, blob_words = slot_tables
    use_prefetch, all_mine = options
    slot_count = slots.access_start.shape[0] - 1
    steps = step_count(event, slots, points.attribute_point.shape[0] - 1, events)
    for step in range(cursor[CURSOR_STEP], steps):
        slot = slot_of_step(int64(step), event, points, slot_count, events)
        if slot < 0:
            continue
        for cluster in range(
            max(cursor[CURSOR_CLUSTER], int64(slots.access_start[slot])), slots.access_start[slot + 1]
        ):
            if not all_mine and owned[slots.cluster_partition[cluster]] == 0:
                continue
            if count == PENDING_MAX:
                cursor[CURSOR_STEP] = step
                cursor[CURSOR_CLUSTER] = cluster
                return count, False
            count = add_blob(
                slots.cluster_start[cluster], int64(-1), count, blob_words, clusters, use_prefetch
            )
        cursor[CURSOR_CLUSTER] = 0
    cursor[CURSOR_STEP] = steps
    return count, True
