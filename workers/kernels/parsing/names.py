"""A trie of attribute names: one node per dot-separated segment, found by hashing (parent, segment).

A node's number is the number of the name that ends there, so ``{"a.b": 1}`` and ``{"a": {"b": 1}}`` reach
the same node and no name is ever assembled. Kernels do not grow the arrays: they return `TRIE_FULL`.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.parsing.simd import BLOCK_BYTES, first_dot
from pubsub_cluster.workers.kernels.scalars import int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import MIX_B, hash_of, integer_of, same_tails, word_of

ROOT, NOT_FOUND, TRIE_FULL = -1, -2, -3

# Columns of `Trie.node`. The last three hold serial numbers of objects, which the scanner uses to notice a
# repeated key or a second value.
WORD, PARENT, START, SIZE, FLAGS, SEEN_AS_KEY, SEEN_AS_DOTTED_KEY, SEEN_IN_EVENT = range(8)
NODE_COLUMNS = 8

# Elements of `Trie.state`. New nodes get `DEFAULT_FLAGS`.
NODE_COUNT, HEAP_USED, SERIAL, SEED, DEFAULT_FLAGS = range(5)


class Trie(NamedTuple):
    """The arrays of a trie."""

    slot: I4  # open addressing: a node or -1; a power of two, at least twice the nodes
    node: I8  # [capacity, NODE_COLUMNS]
    heap: U1  # bytes of the segments
    state: I8
    follower: I4  # [capacity + 1], by node + 1: the node of the key that last came after its own


@leaf
def child(trie: Trie, parent: int, data: U1, start: int, stop: int, insert: bool) -> int:
    """Return the child of `parent` for the segment ``data[start:stop]``, `NOT_FOUND` or `TRIE_FULL`."""
    slot, node, heap, state, _ = trie
    size = stop - start
    word = word_of(data, start, stop)
    mask = len(slot) - 1
    seed = uint64(state[SEED] + parent) * MIX_B
    at = int64(hash_of(data, start, stop, word, seed) >> uint64(33)) & mask
    while slot[Index(at)] >= 0:
        known = Index(slot[Index(at)])
        if (
            node[known, WORD] == integer_of(word)
            and node[known, PARENT] == parent
            and node[known, SIZE] == size
            and same_tails(heap, node[known, START], data, start, size)
        ):
            return int64(known)
        at = (at + 1) & mask
    if not insert:
        return NOT_FOUND
    new, used = state[NODE_COUNT], state[HEAP_USED]
    if new == len(node) or used + size > len(heap):
        return TRIE_FULL
    for step in range(size):
        heap[used + step] = data[start + step]
    slot[at] = new
    node[new, WORD], node[new, PARENT], node[new, FLAGS] = integer_of(word), parent, state[DEFAULT_FLAGS]
    node[new, START], node[new, SIZE] = used, size
    state[NODE_COUNT], state[HEAP_USED] = new + 1, used + size
    return new


@leaf
def is_segment(trie: Trie, node: int, data: U1, start: int) -> bool:
    """Return whether a node's segment is at `start`, where `data` must have as many bytes."""
    size = trie.node[Index(node), SIZE]
    is_same = trie.node[Index(node), WORD] == integer_of(word_of(data, start, start + size))
    return is_same and same_tails(trie.heap, trie.node[Index(node), START], data, start, size)


@leaf
def descend(trie: Trie, node: int, data: U1, start: int, stop: int, insert: bool) -> int:
    """Follow a key, which may contain dots, from `node`; as `child`. `data` must be padded by one block."""
    while True:
        end, step = start, BLOCK_BYTES
        while step == BLOCK_BYTES and end < stop:
            step = first_dot(data, end)
            end += step
        node = child(trie, node, data, start, min(end, stop), insert)
        if node < 0 or end >= stop:
            return node
        start = end + 1


@kernel
def follow_paths(trie: Trie, data: U1, offsets: I8, insert: bool, nodes: I4) -> None:
    """Move each of `nodes` down the path ``data[offsets[i]:offsets[i + 1]]``; as `descend`."""
    for at in range(len(nodes)):
        nodes[at] = descend(trie, int64(nodes[at]), data, offsets[at], offsets[at + 1], insert)
