"""Finds the elements of a long array that have a value, so that each candidate need not walk the array.

The values of one event are put into a hash table with chaining. A chain may have other values too, which is
harmless: the whole condition is still tested on each element that it leads to.
"""

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import (
    LOOKUP_COUNT,
    NO_ENTRY,
    WALK,
    NestedEvents,
    ValueTable,
)
from pubsub_cluster.workers.kernels.checks.values import Value, value_at
from pubsub_cluster.workers.kernels.parsing.entries import KIND_ARRAY, KIND_OBJECT, KIND_TEXT
from pubsub_cluster.workers.kernels.scalars import int64, uint64
from pubsub_cluster.workers.kernels.text import MIX_A, hash_of, word_of

ENTRIES_MIN = 48
WALKS_MAX = 2
"""Filling the table takes about as long as this many walks, so an event's first ones go without it."""


@leaf
def _bucket(name: int, value: Value, data: U1, size: int) -> int:
    kind, whole, _, stop = value
    word = uint64(whole & 0x7FFFFFFFFFFFFFFF)
    if kind == KIND_TEXT:
        word = hash_of(data, whole, stop, word_of(data, whole, stop), MIX_A)
    mixed = ((word ^ uint64(name) << uint64(32)) * MIX_A) >> uint64(32)
    return int64(mixed) * size >> 32


@leaf
def chain_length(link: int, table: ValueTable) -> int:
    """Return the number of entries in a chain."""
    return int64(0) if link == NO_ENTRY else int64(table.length[link])


@leaf
def _fill(nested: NestedEvents, start: int, stop: int, table: ValueTable) -> None:
    values, parent = nested.values, int64(NO_ENTRY)
    for entry in range(start, stop):
        while parent != NO_ENTRY and values.stop[start + parent] <= entry:
            parent = int64(table.parent[parent])
        table.head[entry - start], table.parent[entry - start] = NO_ENTRY, parent
        if values.kind[entry] >= KIND_OBJECT:
            parent = entry - start
    for entry in range(stop - 1, start - 1, -1):  # backwards, so that chains ascend
        if values.kind[entry] <= KIND_TEXT and nested.name[entry] >= 0:
            bucket = _bucket(int64(nested.name[entry]), value_at(values, entry), nested.data, stop - start)
            table.link[entry - start] = table.head[bucket]
            table.length[entry - start] = 1 + chain_length(int64(table.head[bucket]), table)
            table.head[bucket] = entry - start


@routine
def first_link(
    name: int, value: Value, data: U1, event: tuple[int, int], nested: NestedEvents, table: ValueTable
) -> tuple[int, int]:
    """Return the chain that has the entries with a name and value, or `WALK`; and the steps to count."""
    start, stop = event
    size, steps = stop - start, int64(0)
    table.state[LOOKUP_COUNT] += 1
    if table.state[LOOKUP_COUNT] <= WALKS_MAX or size > len(table.head):
        return int64(WALK), size
    if table.state[LOOKUP_COUNT] == WALKS_MAX + 1:
        _fill(nested, start, stop, table)
        steps = size
    return int64(table.head[_bucket(name, value, data, size)]), steps


@leaf
def next_element(
    name: int, link: int, start: int, cursor: int, nested: NestedEvents, table: ValueTable
) -> tuple[int, int, int]:
    """Follow a chain to the next element called `name` from entry `cursor` on; the event begins at `start`.

    Returns the element or `NO_ENTRY`, the rest of the chain, and the steps taken.
    """
    found, steps = int64(NO_ENTRY), int64(0)
    while link != NO_ENTRY and found == NO_ENTRY:
        at, link = link, int64(table.link[link])
        steps += 1
        while at != NO_ENTRY and start + at >= cursor:
            if nested.name[start + at] == name and nested.values.kind[start + at] != KIND_ARRAY:
                found = start + at
            at = int64(table.parent[at])
    return found, link, steps
