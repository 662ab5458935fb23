"""Kernels for many growable integer lists in one pool, such as the subscriptions of each predicate.

A list is a contiguous block preceded by its capacity. A full list moves to a block twice as large, and
freed blocks are reused through power-of-two size classes.

`lists` is ``(int32[lists, 2] heads, int32[...] pool, int64[1 + CLASSES] state)``. A head holds the list's
offset (0 if unallocated) and length. ``state[0]`` is the pool's high-water mark. ``state[1 + k]`` is the
first free block of capacity 2**k to 2**(k + 1) - 1, whose first word points to the next.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.papers.common.matching.kernel_types import ListArrays
from pubsub_cluster.workers.kernels._jit import kernel, leaf

CLASSES = 31


@leaf
def piece(lists: ListArrays, size_class: int) -> int:
    """Allocate a block of 2**size_class entries; return 0 if the pool is full."""
    _, pool, state = lists
    free = state[1 + size_class]
    if free:
        state[1 + size_class] = pool[free]
        return free
    start = state[0] + 1
    if start + (1 << size_class) > pool.shape[0]:
        return 0
    pool[start - 1] = 1 << size_class
    state[0] = start + (1 << size_class)
    return start


@leaf
def release(lists: ListArrays, start: int) -> None:
    """Return a block to its free list."""
    _, pool, state = lists
    size_class = 0
    while pool[start - 1] >> (size_class + 1):
        size_class += 1
    pool[start] = state[1 + size_class]
    state[1 + size_class] = start


@leaf
def push(lists: ListArrays, which: int, number: int) -> bool:
    """Append a number to a list; return False, with nothing changed, if the pool is full."""
    heads, pool, _ = lists
    start, size = heads[which, 0], heads[which, 1]
    if start == 0 or size == pool[start - 1]:
        size_class = 0
        while 1 << size_class <= size:
            size_class += 1
        moved = piece(lists, size_class)
        if moved == 0:
            return False
        for at in range(size):
            pool[moved + at] = pool[start + at]
        if start:
            release(lists, start)
        heads[which, 0] = moved
        start = moved
    pool[start + size] = number
    heads[which, 1] = size + 1
    return True


@leaf
def remove(lists: ListArrays, which: int, number: int) -> int:
    """Swap-remove a number that occurs once in a list; return the number of comparisons."""
    heads, pool, _ = lists
    start, size = heads[which, 0], heads[which, 1]
    for at in range(size):
        if pool[start + at] == number:
            pool[start + at] = pool[start + size - 1]
            heads[which, 1] = size - 1
            if size == 1:
                release(lists, start)
                heads[which, 0] = 0
            return at + 1
    return size


@kernel
def lay_out(heads: I4, pool: I4, write: bool) -> int:
    """Give each list a piece of exactly its length, one after the other, and empty it.

    Parameters
    ----------
    heads : int32[lists, 2]
        Lengths are there.
    pool : int32[...]
        Capacities (out).
    write : bool
        False: only find out how long the pool must be.

    Returns
    -------
    int
        The words of the pool that are used; the first one never is.
    """
    top = 1
    for which in range(heads.shape[0]):
        size = heads[which, 1]
        if size:
            if write:
                pool[top] = size
                heads[which, 0] = top + 1
                heads[which, 1] = 0
            top += 1 + size
    return top


@kernel
def push_all(lists: ListArrays, which: I4 | I8, numbers: I4 | I8, begin: int) -> int:
    """Append number i to list ``which[i]`` from `begin` on; return where it stopped."""
    for at in range(begin, which.shape[0]):
        if not push(lists, which[at], numbers[at]):
            return at
    return which.shape[0]


@kernel
def remove_all(lists: ListArrays, which: I4 | I8, numbers: I4 | I8) -> int:
    """Remove number i from list ``which[i]``; return the number of comparisons."""
    compared = 0
    for at in range(which.shape[0]):
        compared += remove(lists, which[at], numbers[at])
    return compared
