"""Numbers for attribute names: the trie that the scanner walks (`kernels.parsing.names`).

Numbers are stable until `epoch` changes. That happens between batches, once too many names have been learned
from events; holders of numbers then ask again.
"""

import os
from collections.abc import Container, Sequence

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.readings import NAME_ERRORS, split_name
from pubsub_cluster.language.schema import DomainKind, Schema
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.parsing import names as kernels
from pubsub_cluster.workers.kernels.parsing import tokens
from pubsub_cluster.workers.kernels.parsing.readings import CODE_OF
from pubsub_cluster.workers.kernels.parsing.scan import (
    FORBIDDEN,
    NEXT_SHIFT,
    PADDING_BYTES,
    READING_SHIFT,
    STRINGS,
    STRUCTURE,
    UNDECLARED,
    UNIQUE,
    WANTED,
)

LEARNED_NAMES_MAX = 65_536
_NODES_MIN = 1_024
_HEAP_BYTES_MIN = 1 << 15
_SEED = 1 + int.from_bytes(os.urandom(7), "little")

# Token types that are canonical as they are; other values are converted or refused in Python.
_CANONICAL = {
    DomainKind.INTEGER: tokens.INTEGER,
    DomainKind.FLOAT: tokens.INTEGER | tokens.DOUBLE,
    DomainKind.STRING: STRINGS,
    DomainKind.BOOLEAN: tokens.BOOLEAN,
    DomainKind.TIMESTAMP: tokens.INTEGER,
}


class NameTable:
    """The trie of names under one schema. Declared attributes are always wanted: they must be checked.

    Attributes
    ----------
    hidden : list of str
        The wanted names that are readings of others (`language.readings`).
    """

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self.schema = schema
        self.limits = limits
        self.epoch = 0
        self.hidden: list[str] = []
        self._default_flags = FORBIDDEN if schema.closed else UNDECLARED
        self._flags = {
            each.name: WANTED
            | (0 if each.is_scaled else _CANONICAL.get(each.domain, 0))
            | (UNIQUE if each.unique else 0)
            for each in schema.attributes
        }
        self._reset()

    @property
    def count(self) -> int:
        """All numbers are below this."""
        return self._state[kernels.NODE_COUNT]

    @property
    def wanted(self) -> Container[str]:
        """The declared attributes and those passed to `want`."""
        return self._flags

    def want(self, names: Sequence[str], flags: int | None = None) -> None:
        """Make the scanner emit these attributes, or give them other `flags`; known ones keep theirs."""
        flags = WANTED | self._default_flags if flags is None else flags
        new = {name: flags for name in names if name not in self._flags}
        if not new:
            return
        sources = {name: source for name in new if (source := split_name(name)[1]) != name}
        new |= {source: flags for source in sources.values() if source not in self._flags}
        self._write_flags(new, hidden := [*self.hidden, *sources])
        self._flags.update(new)  # last, so that a call that failed can be repeated
        self.hidden = hidden

    def want_structure(self, name: str) -> None:
        """Make the scanner emit the nulls, objects and arrays of a wanted attribute too."""
        self._flags[name] |= STRUCTURE
        self._write_flags({name: self._flags[name]}, self.hidden)

    def numbers_of(self, names: Sequence[str]) -> I4:
        """Return the numbers of names, adding those that are new."""
        encoded = [name.encode(errors=NAME_ERRORS) for name in names]
        offsets, data = np.cumsum([0, *map(len, encoded)], dtype=np.int64), b"".join(encoded)
        while True:
            numbers = np.full(len(names), kernels.ROOT, np.int32)
            _insert(self.trie, numbers, data, offsets)
            if kernels.TRIE_FULL not in numbers:
                return numbers
            self.grow()

    def positions_of(self, names: Sequence[str]) -> I4:
        """Return by number the position of each name in `names`, or -1; valid until `trie` is replaced."""
        numbers = self.numbers_of(names)
        positions = np.full(len(self.trie.node), -1, np.int32)
        positions[numbers] = np.arange(len(names), dtype=np.int32)
        return frozen(positions)

    def name_of(self, number: int) -> str:
        """Return the name that has a number."""
        name = self._names.get(number)
        if name is None:
            segments, at = [], number
            while at != kernels.ROOT:
                node = self.trie.node[at].tolist()
                segments.append(self.trie.heap[node[kernels.START] :][: node[kernels.SIZE]].tobytes())
                at = node[kernels.PARENT]
            name = self._names[number] = b".".join(reversed(segments)).decode(errors=NAME_ERRORS)
        return name

    def trim(self) -> None:
        """Forget the names learned from events if there are too many; the one place where numbers change."""
        if self._state[kernels.NODE_COUNT] > self._wanted_nodes + LEARNED_NAMES_MAX:
            self._reset()
            self.epoch += 1

    def grow(self) -> None:
        """Double the capacity; numbers stay the same."""
        old = self.trie
        nodes, used = old.node[: self.count], old.state[kernels.HEAP_USED]
        new = empty_trie(2 * len(old.node), 2 * len(old.heap), self._default_flags)
        offsets = np.append(nodes[:, kernels.START], used)
        _insert(new, nodes[:, kernels.PARENT].astype(np.int32), old.heap[:used].tobytes(), offsets)
        new.node[: len(nodes), kernels.FLAGS] = nodes[:, kernels.FLAGS]
        self._use(new)

    def _reset(self) -> None:
        self._use(empty_trie(_NODES_MIN, _HEAP_BYTES_MIN, self._default_flags))
        self._names: dict[int, str] = {}
        self._wanted_nodes = 0
        self._write_flags(self._flags, self.hidden)

    def _use(self, trie: kernels.Trie) -> None:
        self.trie, self._state = trie, trie.state.data  # a memoryview reads faster than the array

    def _write_flags(self, flags: dict[str, int], hidden: Sequence[str]) -> None:
        """Write the flags of some names, and link each attribute to a chain of its hidden ones."""
        before = self.count
        numbers = self.numbers_of(list(flags))
        self.trie.node[numbers, kernels.FLAGS] = list(flags.values())
        readings = list(map(split_name, hidden))
        owns, sources = self.numbers_of(hidden), self.numbers_of([source for _, source in readings])
        column = self.trie.node[:, kernels.FLAGS]
        column[sources] &= (1 << NEXT_SHIFT) - 1
        for (reading, _), own, source in zip(readings, owns.tolist(), sources.tolist(), strict=True):
            following, source_flags = divmod(column.item(source), 1 << NEXT_SHIFT)
            column[own] = following << NEXT_SHIFT | CODE_OF[reading] << READING_SHIFT
            column[source] = (own + 1) << NEXT_SHIFT | source_flags
        self._wanted_nodes += self.count - before


def _insert(trie: kernels.Trie, nodes: I4, paths: bytes, offsets: I8) -> None:
    if len(nodes):
        padded = np.frombuffer(bytearray(paths + bytes(PADDING_BYTES)), np.uint8)
        kernels.follow_paths(trie, padded, offsets, True, nodes)


def empty_trie(node_count: int, heap_size: int, default_flags: int = 0) -> kernels.Trie:
    """Return a trie with capacity for `node_count` nodes, a power of two."""
    state = np.zeros(kernels.DEFAULT_FLAGS + 1, np.int64)
    state[kernels.SEED], state[kernels.DEFAULT_FLAGS] = _SEED, default_flags
    node = np.zeros((node_count, kernels.NODE_COLUMNS), np.int64)
    slot, follower = np.full(4 * node_count, -1, np.int32), np.full(node_count + 1, -1, np.int32)
    return kernels.Trie(slot, node, np.empty(heap_size, np.uint8), state, follower)
