"""Kernels that estimate the benefit of candidate tables (RR-4089 sections 3 and 4).

A *schema* is a bit mask of 2 to 4 attributes. With domains of tens of values, larger ones would save less
than one check (example 3.1). `schemas` is the hash table ``(int64[2**n] masks, float64[2**n, 3] sums,
int64[1] count)``, where mask 0 is a free slot. For each schema that would lower its cost, a subscription
adds its gain (nu * checking), 1 and the predicate references saved to `sums`. Reference implementations are
in the tests.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.papers.common.matching.predicate_kernels import EQ
from pubsub_cluster.papers.rr4089.algorithms.cluster_kernels import (
    ACCESS,
    BETTER,
    COUNT,
    NONE,
    SINGLE,
    ClusterArrays,
    cost_of,
    leave,
    nu_in,
    nu_of,
    take,
    width_of,
)
from pubsub_cluster.workers.kernels._jit import kernel, leaf

GAIN, MOVERS, SAVED = range(3)
"""Columns of the sums."""


@leaf
def place_of(masks: I8, mask: int) -> int:
    """Return where a schema is in the hash, or would be."""
    last = masks.shape[0] - 1
    folded = (mask ^ (mask >> 31)) & 0x7FFFFFFF
    at = ((folded * 0x9E3779B1) >> 16) & last
    while masks[at] != 0 and masks[at] != mask:
        at = (at + 1) & last
    return at


@leaf
def _add(schemas: tuple[I8, F8, I8], mask: int, gain: float, saved: int, sign: int) -> None:
    masks, sums, count = schemas
    at = place_of(masks, mask)
    if masks[at] == 0:
        masks[at] = mask
        count[0] += 1
    sums[at, GAIN] += sign * gain
    sums[at, MOVERS] += sign
    sums[at, SAVED] += sign * saved


@leaf
def _equalities(held: ClusterArrays, bit: I4, subscription: int, found: I4) -> int:
    """Write a subscription's equalities on attributes with a bit; return how many."""
    heads, pool, _ = held.parts
    start = heads[subscription, 0]
    count = 0
    for at in range(start, start + heads[subscription, 1]):
        if held.comparison[pool[at]] == EQ and bit[held.attribute[pool[at]]] >= 0:
            found[count] = pool[at]
            count += 1
    return count


@leaf
def _combinations_of(count: int) -> int:
    pairs = count * (count - 1) // 2
    triples = pairs * (count - 2) // 3
    return pairs + triples + triples * (count - 3) // 4


@kernel
def weigh(
    held: ClusterArrays,
    bit: I4,
    schemas: tuple[I8, F8, I8],
    subscriptions: I4,
    begin: int,
    how: tuple[float, int],
    scratch: I4,
) -> int:
    """Add subscriptions from `begin` on to their schemas' sums; return where it stopped.

    Parameters
    ----------
    held : ClusterArrays
    bit : int32[attributes]
        Bit of each attribute in masks, or -1.
    schemas : tuple
    subscriptions : int32[k]
    begin : int
    how : (float, int)
        Weight of checking, see `cluster_kernels.choose`; 1 or -1: added or taken away.
    scratch : int32[...]
        Large enough for the equalities of one conjunction.
    """
    weight, sign = how
    for one in range(begin, subscriptions.shape[0]):
        subscription = subscriptions[one]
        count = _equalities(held, bit, subscription, scratch)
        if 2 * (schemas[2][0] + _combinations_of(count)) > schemas[0].shape[0]:
            return one
        size = held.parts[0][subscription, 1]
        cost = cost_of(held, subscription, weight)
        width = width_of(held, held.clusters[held.cluster[subscription], ACCESS])
        full = 1.0 + weight * size
        for a in range(count):
            mask_a, nu_a = 1 << int(bit[held.attribute[scratch[a]]]), held.nu[scratch[a]]
            for b in range(a + 1, count):
                mask_b = mask_a | (1 << int(bit[held.attribute[scratch[b]]]))
                nu_b = nu_a * held.nu[scratch[b]]
                after = nu_b * (full - weight * 2)
                if after < cost * BETTER:
                    _add(schemas, mask_b, cost - after, 2 - width, sign)
                for c in range(b + 1, count):
                    mask_c = mask_b | (1 << int(bit[held.attribute[scratch[c]]]))
                    nu_c = nu_b * held.nu[scratch[c]]
                    after = nu_c * (full - weight * 3)
                    if after < cost * BETTER:
                        _add(schemas, mask_c, cost - after, 3 - width, sign)
                    for d in range(c + 1, count):
                        mask_d = mask_c | (1 << int(bit[held.attribute[scratch[d]]]))
                        after = nu_c * held.nu[scratch[d]] * (full - weight * 4)
                        if after < cost * BETTER:
                            _add(schemas, mask_d, cost - after, 4 - width, sign)
    return subscriptions.shape[0]


@kernel
def spread(schemas: tuple[I8, F8, I8], wider: tuple[I8, F8, I8]) -> None:
    """Rehash all schemas into a larger, empty table."""
    masks, sums, count = schemas
    for old in range(masks.shape[0]):
        if masks[old] != 0:
            at = place_of(wider[0], masks[old])
            wider[0][at] = masks[old]
            for column in range(3):
                wider[1][at, column] = sums[old, column]
    wider[2][0] = count[0]


@kernel
def movers_to(held: ClusterArrays, table: int, subscriptions: I4, weight: float, found: I4) -> int:
    """Write those of the subscriptions that are better off in a table; return how many."""
    count = 0
    for at in range(subscriptions.shape[0]):
        subscription = subscriptions[at]
        take(held, subscription)
        nu = nu_in(held, table)
        leave(held, subscription)
        left = held.parts[0][subscription, 1] - held.tables[table, 0]
        if nu < 2.0 and nu * (1.0 + weight * left) < cost_of(held, subscription, weight) * BETTER:
            found[count] = subscription
            count += 1
    return count


@kernel
def best_places(
    held: ClusterArrays, subscriptions: I4, tables: I4, without: I4, found: tuple[I4, F8]
) -> None:
    """Write each subscription's table of least nu, and that nu.

    The choice is among single equalities and `tables`, except ``without[i]`` for subscription i.
    """
    heads, pool, _ = held.parts
    for at in range(subscriptions.shape[0]):
        subscription = subscriptions[at]
        best, least = NONE, 1.0
        start = heads[subscription, 0]
        for part in range(start, start + heads[subscription, 1]):
            if held.comparison[pool[part]] == EQ:
                best, least = SINGLE, min(least, held.nu[pool[part]])
        take(held, subscription)
        for table in tables:
            nu = nu_in(held, table)
            if nu < least * BETTER and table != without[at]:
                best, least = table, nu
        leave(held, subscription)
        found[0][at], found[1][at] = best, least


@kernel
def cluster_nu(held: ClusterArrays, first: int, found: F8) -> None:
    """Write nu of the clusters from `first` on."""
    for at in range(found.shape[0]):
        found[at] = nu_of(held, held.clusters[first + at, ACCESS])


@kernel
def margins(held: ClusterArrays, rows: I4, found: F8) -> None:
    """Write BM of clusters: nu times subscriptions (section 4)."""
    for at in range(rows.shape[0]):
        access = held.clusters[rows[at], ACCESS]
        found[at] = nu_of(held, access) * held.clusters[rows[at], COUNT]
