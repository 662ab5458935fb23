"""Kernels that insert, move and remove clustered subscriptions (RR-4089 sections 2.2 and 3.1).

A *subscription* here is a conjunction id. Its *access* predicate is the conjunction of its equalities on
the attributes of a *table*. Table `NONE` holds subscriptions without equalities, and table `SINGLE` all
one-predicate accesses, which the first phase already finds. Each access has a chain of clusters, one per
number of residual predicates. A cluster is one block of `words`: a column of predicate ids per residual
predicate, equalities first, then a column of subscription ids.

Kernels check capacity before each change and return how far they got, so the caller can grow the arrays and
resume. Reference implementations are in the tests.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

from typing import Any, NamedTuple

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.papers.common.matching.list_kernels import piece, release
from pubsub_cluster.papers.common.matching.predicate_kernels import EQ
from pubsub_cluster.workers.kernels._jit import kernel, leaf

WIDTH_MAX = 6
"""Attributes of a table."""
NONE, SINGLE, FIRST_TABLE = 0, 1, 2
TABLE, FIRST, PARTS = 0, 1, 2
"""Columns of an access: its table, its first cluster or -1, its predicates."""
START, CAPACITY, COUNT, REST, ACCESS, NEXT = range(6)
"""Columns of a cluster; `START` 0: it has no piece."""
ROW = 8
ACCESSES, CLUSTERS, TABLES, KEYS = range(4)
"""How many there are, in `ClusterArrays.counts`; of tables: how many are looked up."""
ENTRIES_LEAST = 2
BETTER = 1.0 - 1e-9
"""A cost counts as lower only below this ratio, to allow for rounding."""


class ClusterArrays(NamedTuple):
    """The arrays that the cluster kernels read and update.

    Attributes
    ----------
    parts : (int32[subscriptions, 2], int32[...], int64[...])
        Lists of the predicates of each subscription (`list_kernels`).
    cluster, place : int32[subscriptions]
        Where each lies; cluster -1: nowhere.
    attribute : int32[predicates]
    comparison : int8[predicates]
    nu : float64[predicates]
        Probability that an event satisfies it.
    single : int32[predicates]
        Access of one predicate, or -1.
    access : int32[..., 8]
    keys : int32[2**n]
        Accesses of several predicates, hashed; -1: free.
    clusters : int32[..., 8]
    words : int32[...]
    free : int64[1 + CLASSES]
        Free pieces of `words` (`list_kernels`).
    tables : int32[..., 1 + WIDTH_MAX]
        Number of attributes, and these, ascending.
    live : int32[...]
        Tables of several attributes that are looked up, in the order in which they were made.
    population : int64[...]
        Subscriptions of each table.
    mine : int32[attributes]
        -1 between calls: a subscription's equalities.
    counts : int64[4]
    """

    parts: Any
    cluster: Any
    place: Any
    attribute: Any
    comparison: Any
    nu: Any
    single: Any
    access: Any
    keys: Any
    clusters: Any
    words: Any
    free: Any
    tables: Any
    live: Any
    population: Any
    mine: Any
    counts: Any


@leaf
def hash_of(tables: I4, table: int, equal: I4) -> int:
    """Return the hash of a table's access for equalities by attribute; -1: one is missing."""
    value = int(table)
    for at in range(1, tables[table, 0] + 1):
        predicate = equal[tables[table, at]]
        if predicate < 0:
            return -1
        value = (((value ^ int(predicate)) * 0x9E3779B1) >> 16) & 0x7FFFFFFF
    return value


@leaf
def is_key(held: ClusterArrays, access: int, table: int, equal: I4) -> bool:
    """Whether an access is the one of a table for equalities by attribute."""
    if held.access[access, TABLE] != table:
        return False
    for at in range(held.tables[table, 0]):
        if held.access[access, PARTS + at] != equal[held.tables[table, 1 + at]]:
            return False
    return True


@leaf
def find(held: ClusterArrays, table: int, equal: I4, value: int) -> int:
    """Return the place in `keys` of a table's access, or the free one where it would be."""
    mask = held.keys.shape[0] - 1
    at = value & mask
    while held.keys[at] >= 0 and not is_key(held, held.keys[at], table, equal):
        at = (at + 1) & mask
    return at


@leaf
def take(held: ClusterArrays, subscription: int) -> int:
    """Write a subscription's equalities into `mine`; return how many there are."""
    heads, pool, _ = held.parts
    start, size = heads[subscription, 0], heads[subscription, 1]
    count = 0
    for at in range(start, start + size):
        if held.comparison[pool[at]] == EQ:
            held.mine[held.attribute[pool[at]]] = pool[at]
            count += 1
    return count


@leaf
def leave(held: ClusterArrays, subscription: int) -> None:
    """Undo `take`."""
    heads, pool, _ = held.parts
    start, size = heads[subscription, 0], heads[subscription, 1]
    for at in range(start, start + size):
        held.mine[held.attribute[pool[at]]] = -1


@leaf
def nu_in(held: ClusterArrays, table: int) -> float:
    """Return nu of a table's access for the equalities in `mine`, or 2 if there is none."""
    nu = 1.0
    for at in range(1, held.tables[table, 0] + 1):
        predicate = held.mine[held.tables[table, at]]
        if predicate < 0:
            return 2.0
        nu *= held.nu[predicate]
    return nu


@leaf
def width_of(held: ClusterArrays, access: int) -> int:
    """Return the number of predicates of an access."""
    table = held.access[access, TABLE]
    return table if table < FIRST_TABLE else held.tables[table, 0]


@leaf
def nu_of(held: ClusterArrays, access: int) -> float:
    """Return the probability that an event satisfies an access."""
    nu = 1.0
    for at in range(width_of(held, access)):
        nu *= held.nu[held.access[access, PARTS + at]]
    return nu


@leaf
def cost_of(held: ClusterArrays, subscription: int, weight: float) -> float:
    """Return nu * checking of a subscription in its current cluster."""
    row = held.cluster[subscription]
    return nu_of(held, held.clusters[row, ACCESS]) * (1.0 + weight * held.clusters[row, REST])


@leaf
def choose(held: ClusterArrays, subscription: int, weight: float) -> int:
    """Return the best access for equalities `mine`: a table or ``-1 - predicate`` (section 3.2.1).

    It minimises nu * checking, where checking is ``1 + weight * predicates left``; the first of equals, and
    single ones come first.
    """
    heads, pool, _ = held.parts
    start, size = heads[subscription, 0], heads[subscription, 1]
    best, least = NONE, 1e300
    for at in range(start, start + size):
        if held.comparison[pool[at]] == EQ:
            cost = held.nu[pool[at]] * (1.0 + weight * (size - 1))
            if cost < least * BETTER:
                best, least = -1 - int(pool[at]), cost
    for at in range(held.counts[TABLES]):
        table = held.live[at]
        nu = nu_in(held, table)
        cost = nu * (1.0 + weight * (size - held.tables[table, 0]))
        if nu < 2.0 and cost < least * BETTER:
            best, least = int(table), cost
    return best


@leaf
def _access_for(held: ClusterArrays, choice: int) -> int:
    """Find or create the chosen access; the caller ensures capacity."""
    if choice == NONE:
        return 0
    if choice < 0:
        predicate = -1 - choice
        access = held.single[predicate]
        if access >= 0:
            return access
        access = held.counts[ACCESSES]
        held.single[predicate] = access
        held.access[access, TABLE], held.access[access, PARTS] = SINGLE, predicate
    else:
        at = find(held, choice, held.mine, hash_of(held.tables, choice, held.mine))
        if held.keys[at] >= 0:
            return held.keys[at]
        access = held.counts[ACCESSES]
        held.keys[at] = access
        held.counts[KEYS] += 1
        held.access[access, TABLE] = choice
        for part in range(held.tables[choice, 0]):
            held.access[access, PARTS + part] = held.mine[held.tables[choice, 1 + part]]
    held.access[access, FIRST] = -1
    held.counts[ACCESSES] = access + 1
    return access


@leaf
def _cluster_for(held: ClusterArrays, access: int, rest: int) -> int:
    """Find or create an access's cluster for `rest` residual predicates; the caller ensures capacity."""
    row = held.access[access, FIRST]
    while row >= 0:
        if held.clusters[row, REST] == rest:
            return row
        row = held.clusters[row, NEXT]
    row = held.counts[CLUSTERS]
    held.counts[CLUSTERS] = row + 1
    for column in range(ROW):
        held.clusters[row, column] = 0
    held.clusters[row, REST], held.clusters[row, ACCESS] = rest, access
    held.clusters[row, NEXT] = held.access[access, FIRST]
    held.access[access, FIRST] = row
    return row


@leaf
def _widen(held: ClusterArrays, row: int) -> bool:
    """Roughly double a full cluster's capacity; return False if `words` is full."""
    clusters, words = held.clusters, held.words
    lines, count = clusters[row, REST] + 1, clusters[row, COUNT]
    size_class = 0
    while (1 << size_class) // lines < max(ENTRIES_LEAST, count + 1):
        size_class += 1
    arena = (clusters, words, held.free)
    start = piece(arena, size_class)
    if start == 0:
        return False
    capacity = words[start - 1] // lines
    old, stride = clusters[row, START], clusters[row, CAPACITY]
    for line in range(lines):
        for at in range(count):
            words[start + line * capacity + at] = words[old + line * stride + at]
    if old:
        release(arena, old)
    clusters[row, START], clusters[row, CAPACITY] = start, capacity
    return True


@leaf
def push(held: ClusterArrays, subscription: int, choice: int) -> bool:
    """Insert a subscription, with its equalities in `mine`, at `choice`; return False if full."""
    counts, clusters, words = held.counts, held.clusters, held.words
    full = counts[ACCESSES] + 1 > held.access.shape[0] or counts[CLUSTERS] + 1 > clusters.shape[0]
    if full or 2 * (counts[KEYS] + 1) > held.keys.shape[0]:
        return False
    heads, pool, _ = held.parts
    start, size = heads[subscription, 0], heads[subscription, 1]
    access = _access_for(held, choice)
    width = width_of(held, access)
    row = _cluster_for(held, access, size - width)
    if clusters[row, COUNT] == clusters[row, CAPACITY] and not _widen(held, row):
        return False
    at = clusters[row, START] + clusters[row, COUNT]
    for is_equality in (True, False):
        for number in range(start, start + size):
            predicate = pool[number]
            is_left = (held.comparison[predicate] == EQ) == is_equality
            for part in range(width):
                is_left = is_left and held.access[access, PARTS + part] != predicate
            if is_left:
                words[at] = predicate
                at += clusters[row, CAPACITY]
    words[at] = subscription
    held.cluster[subscription], held.place[subscription] = row, clusters[row, COUNT]
    clusters[row, COUNT] += 1
    held.population[held.access[access, TABLE]] += 1
    return True


@leaf
def take_out(held: ClusterArrays, row: int, place: int) -> None:
    """Take an entry out of a cluster; the last takes its place."""
    clusters, words = held.clusters, held.words
    start, stride, last = clusters[row, START], clusters[row, CAPACITY], clusters[row, COUNT] - 1
    for line in range(clusters[row, REST] + 1):
        words[start + line * stride + place] = words[start + line * stride + last]
    if place != last:
        held.place[words[start + clusters[row, REST] * stride + place]] = place
    clusters[row, COUNT] = last
    if last == 0:
        release((clusters, words, held.free), start)
        clusters[row, START], clusters[row, CAPACITY] = 0, 0
    held.population[held.access[clusters[row, ACCESS], TABLE]] -= 1


@kernel
def place_all(held: ClusterArrays, subscriptions: I4, begin: int, weight: float) -> int:
    """Put subscriptions from `begin` on into their best clusters; return where it stopped.

    One that is already placed moves if another access is better or its table was dropped.
    """
    for at in range(begin, subscriptions.shape[0]):
        subscription = subscriptions[at]
        row, place = held.cluster[subscription], held.place[subscription]
        take(held, subscription)
        choice = choose(held, subscription, weight)
        is_there = False
        if row >= 0:
            access = held.clusters[row, ACCESS]
            table = held.access[access, TABLE]
            is_there = table == choice or (table == SINGLE and choice == -1 - held.access[access, PARTS])
        is_done = is_there or push(held, subscription, choice)
        leave(held, subscription)
        if not is_done:
            return at
        if row >= 0 and not is_there:
            take_out(held, row, place)
    return subscriptions.shape[0]


@kernel
def remove_all(held: ClusterArrays, subscriptions: I4) -> None:
    """Take subscriptions out of their clusters."""
    for at in range(subscriptions.shape[0]):
        subscription = subscriptions[at]
        take_out(held, held.cluster[subscription], held.place[subscription])
        held.cluster[subscription] = -1


@kernel
def rehash(held: ClusterArrays, keys: I4) -> None:
    """Rehash all multi-predicate accesses into a larger, empty table."""
    mask = keys.shape[0] - 1
    for old in range(held.keys.shape[0]):
        access = held.keys[old]
        if access < 0:
            continue
        table = held.access[access, TABLE]
        value = int(table)
        for part in range(held.tables[table, 0]):
            value = (((value ^ int(held.access[access, PARTS + part])) * 0x9E3779B1) >> 16) & 0x7FFFFFFF
        at = value & mask
        while keys[at] >= 0:
            at = (at + 1) & mask
        keys[at] = access


@kernel
def members_of(held: ClusterArrays, rows: I4, found: I4) -> int:
    """Write the subscriptions of clusters; return how many."""
    count = 0
    for at in range(rows.shape[0]):
        row = rows[at]
        first = held.clusters[row, START] + held.clusters[row, REST] * held.clusters[row, CAPACITY]
        for place in range(held.clusters[row, COUNT]):
            found[count] = held.words[first + place]
            count += 1
    return count
