"""Packs entries that share a slot or key into blob sections (format: `shm.index.blob`).

Entries are sorted by key and residual shape, and each run becomes sections of bounded size. Large runs are
also sorted by their residuals so that the kernel tests a shared literal once (`section_formats`), and their
entries with ranges move to the leaves of search trees (`trees`). The slots' clusters are balanced by expected
cost across partitions, the units assigned to shards.
"""

import heapq
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.shm.index import blob as form
from pubsub_cluster.tuner.model.entries import Bools, Entries, distinct_of, shape_counts
from pubsub_cluster.tuner.model.predicates import Predicates
from pubsub_cluster.tuner.packing.columns import SectionEntries, write_uniform
from pubsub_cluster.tuner.packing.directories import plan_directories, write_directories
from pubsub_cluster.tuner.packing.prefilters import write_prefilters
from pubsub_cluster.tuner.packing.section_formats import (
    SORTED_ENTRIES_MIN,
    plan_formats,
    write_columns,
    write_runs,
)
from pubsub_cluster.tuner.packing.trees import Forest, plan_trees

CLUSTER_ENTRIES_MAX = 2_040
SORTED_COLUMNS_MAX = 4
CLUSTER_NS, ENTRY_NS = 25.0, 1.2
"""Expected cost of reaching a cluster and of checking one of its entries, nanoseconds."""

HEAVY_SHARE = 50
"""A cluster costing more than 1/50 of a partition's fair share is assigned individually."""


class Sections(NamedTuple):
    """Packed sections and directories, in order of their keys; the sections below a directory are not listed.

    Attributes
    ----------
    key : int64[s]
    start : int64[s]
        Word of the whole blob.
    candidates : float64[s]
        The entries of a section; for a directory, the nodes and entries that an event is expected to examine.
    entry : int64[s]
        One of the entries of each.
    """

    key: I8
    start: I8
    candidates: F8
    entry: I8


class BlobWriter:
    """A growable buffer for the blob.

    Parameters
    ----------
    capacity_words : int
        Initial capacity; untouched pages cost no memory.
    """

    def __init__(self, capacity_words: int) -> None:
        self._words = _aligned_words(capacity_words)
        self.size = 0
        self.has_fronts = False
        self.entry_count_max = 0

    def take(self, count: int) -> int:
        """Allocate `count` words and return their offset."""
        first = self.size
        self.size += count
        if self.size > len(self._words):
            grown = _aligned_words(max(self.size, len(self._words) * 3 // 2))
            grown[:first] = self._words[:first]
            self._words = grown
        return first

    def place(self, words: I8, is_front: Bools) -> I8:
        """Allocate sections of the given sizes and return their offsets.

        A section with a prefilter, and the one after it, start on a cache line.
        """
        if not is_front.any():
            start: I8 = np.cumsum(words) - words + self.take(int(words.sum()))
            return start
        self.has_fronts = True
        ends = is_front.copy()
        ends[:-1] |= is_front[1:]
        ends[-1] = True
        last = np.flatnonzero(ends)
        up_to = np.cumsum(words)
        size = np.diff(up_to[last], prepend=0)
        lines = -(-size // form.LINE_WORDS) * form.LINE_WORDS
        first = self.take(-self.size % form.LINE_WORDS + int(lines.sum()))
        self._words[first : self.size] = 0
        moved = np.cumsum(lines - size) - (lines - size) + self.size - int(lines.sum())
        return np.asarray(up_to - words + np.repeat(moved, np.diff(last, prepend=-1)))

    @property
    def words(self) -> I4:
        """All words so far."""
        return self._words[: self.size]


def _aligned_words(count: int) -> I4:
    """Allocate `count` words aligned to a cache line."""
    buffer = np.empty(count + form.LINE_WORDS, np.int32)
    first = -(buffer.ctypes.data // buffer.itemsize) % form.LINE_WORDS
    return buffer[first : first + count]


def pack_entries(
    entries: Entries,
    predicates: Predicates,
    is_chained: bool,
    blob: BlobWriter,
) -> Sections:
    """Group, sort and pack entries.

    Parameters
    ----------
    entries : Entries
    predicates : Predicates
    is_chained : bool
        Link the sections and the directory of each key with `HEAD_MORE`.
    blob : BlobWriter
    """
    order, new_group = _sorted_groups(entries)
    count = len(order)
    if count == 0:
        none = np.zeros(0, np.int64)
        return Sections(none, none, np.zeros(0), none)
    forest = plan_trees(entries, order, np.flatnonzero(new_group), predicates)
    if forest is not None:
        order, new_group = _leaves_last(forest, order, new_group)
    group_begin = np.flatnonzero(new_group)
    group_size = np.diff(np.append(group_begin, count))
    _sort_large_groups(entries, order, group_begin, group_size)

    within = np.arange(count) - np.repeat(group_begin, group_size)
    begin = np.flatnonzero(within % CLUSTER_ENTRIES_MAX == 0)
    shares = SectionEntries(order, begin, np.diff(np.append(begin, count)))
    key = entries.key[order[begin]]
    listed = len(begin) - (0 if forest is None else int(forest.nodes.is_leaf.sum()))
    chain = np.append(key[:listed], -1 - np.arange(len(begin) - listed))  # each leaf stands alone
    form_of = plan_formats(entries, shares, predicates, chain)
    digits = None if entries.digits is None else entries.digits[order[begin]]
    digit_words = 0 if digits is None else 1 + digits.shape[1]
    words = form_of.words(1 + digit_words) + 1 + 4 * form_of.is_long + digit_words + shares.size
    blob.entry_count_max = max(blob.entry_count_max, int(shares.size.max()))
    if forest is None:
        start = blob.place(words, form_of.is_front)
        sections = Sections(key, start, shares.size.astype(np.float64), order[begin])
        is_section = np.ones(len(key), bool)
    else:
        start, sections, is_section = _place_with_directories(
            forest, entries, shares, (words, form_of.is_front), is_chained, blob
        )

    head = form_of.head(shares.size) | (form.HEAD_LABELS if digit_words else 0)
    head |= np.where(np.logical_and.reduceat(entries.once[order], begin), form.HEAD_ONCE, 0)
    if is_chained:
        has_more = np.diff(sections.key, append=-1) == 0
        head[:listed] |= np.where(has_more[is_section], form.HEAD_MORE, 0)
    out = blob.words
    out[start] = head.astype(np.int32)
    at = start + 1
    for counts in form_of.counts if form_of.is_long.any() else ():
        out[at[form_of.is_long]] = counts[form_of.is_long]
        at = at + form_of.is_long
    if digits is not None:
        out[at] = digits.shape[1]
        for column in range(digits.shape[1]):
            out[at + 1 + column] = digits[:, column]
        at = at + digit_words
    write_prefilters(out, at, form_of.fronts, shares, entries, predicates)
    at = write_runs(out, at, form_of.run_count, form_of.first_literal, begin, shares.size)
    at = write_uniform(out, at, form_of.uniform, shares, entries.residual, form_of.first_range, predicates)
    write_columns(out, at, form_of, shares, entries, predicates)
    return sections


def _leaves_last(forest: Forest, order: I8, new_group: Bools) -> tuple[I8, Bools]:
    """Move the entries of trees behind all others, and make each leaf a group."""
    stays = np.ones(len(order), bool)
    stays[forest.position] = False
    new_leaf = np.zeros(len(forest.position), bool)
    new_leaf[forest.nodes.begin[forest.nodes.is_leaf]] = True
    new_group = np.diff(np.cumsum(new_group)[stays], prepend=0) != 0
    return np.append(order[stays], order[forest.position]), np.append(new_group, new_leaf)


def _place_with_directories(
    forest: Forest,
    entries: Entries,
    shares: SectionEntries,
    sizes: tuple[I8, Bools],
    is_chained: bool,
    blob: BlobWriter,
) -> tuple[I8, Sections, Bools]:
    """Allocate each key's sections and then its directories, and all leaves last. Write the directories.

    `sizes` are the arguments of `BlobWriter.place` for the sections. Returns the start of every section, the
    listed sections and directories, and which of those are sections.
    """
    words, is_front = sizes
    listed = len(words) - int(forest.nodes.is_leaf.sum())
    in_trees = shares.order[-len(forest.position) :]
    directories = plan_directories(forest.nodes, entries.key[in_trees[forest.nodes.begin]], is_chained)
    first_entry = in_trees[directories.nodes.begin[directories.first]]
    entry = shares.order[shares.begin[:listed]]
    at = np.searchsorted(entries.key[entry], entries.key[first_entry], side="right")
    start = blob.place(np.insert(words, at, directories.words), np.insert(is_front, at, False))
    is_section = np.insert(np.ones(len(words), bool), at, False)
    stop = listed + len(at)
    write_directories(blob.words, start[~is_section], directories, start[stop:])
    entry = np.insert(entry, at, first_entry)
    candidates = np.insert(shares.size[:listed].astype(np.float64), at, directories.candidates)
    return start[is_section], Sections(entries.key[entry], start[:stop], candidates, entry), is_section[:stop]


def _sorted_groups(entries: Entries) -> tuple[I8, npt.NDArray[np.bool_]]:
    """Order entries by key, digits and shape, rows ascending within; mark the first of each group."""
    count = len(entries.key)
    shapes = distinct_of(entries.shape)
    shape = np.searchsorted(shapes, entries.shape)
    index_bits, shape_bits = max(count - 1, 1).bit_length(), max(len(shapes) - 1, 0).bit_length()
    key_bits = int(entries.key.max(initial=0)).bit_length()
    if entries.digits is None and key_bits + shape_bits + index_bits <= 63:
        word = ((entries.key << shape_bits | shape) << index_bits) | np.arange(count)
        word.sort()
        order = word & ((1 << index_bits) - 1)
        word >>= index_bits
        new = np.ones(count, bool)
        new[1:] = word[1:] != word[:-1]
        return order, new
    columns: list[npt.NDArray[Any]] = [shape]
    if entries.digits is not None:
        columns += list(entries.digits.T)
    columns.append(entries.key)
    order = np.lexsort(columns)
    new = np.ones(count, bool)
    new[1:] = False
    for column in columns:
        new[1:] |= column[order[1:]] != column[order[:-1]]
    return order, new


def _sort_large_groups(entries: Entries, order: I8, group_begin: I8, group_size: I8) -> None:
    """Sort the entries of large groups by their first residuals, in place."""
    large = np.flatnonzero(group_size >= SORTED_ENTRIES_MIN)
    if not len(large):
        return
    size = group_size[large]
    group = np.repeat(np.arange(len(large)), size)
    at = np.arange(len(group)) + np.repeat(group_begin[large] - (np.cumsum(size) - size), size)
    mine = order[at]
    first = entries.residual_start[mine]
    literal_count = sum(shape_counts(entries.shape[mine]))
    keys: list[npt.NDArray[Any]] = []
    for column in range(min(int(np.max(literal_count)), SORTED_COLUMNS_MAX)):
        has = literal_count > column
        literal = np.zeros(len(mine), np.int32)
        literal[has] = entries.residual[first[has] + column]
        keys.insert(0, literal)
    order[at] = mine[np.lexsort([*keys, group])]


def partition_clusters(clusters: Sections, slot_probability: F8, partition_cost: F8) -> tuple[I4, F8]:
    """Assign the slots' clusters to partitions of about equal expected cost.

    Parameters
    ----------
    clusters : Sections
    slot_probability : float64[S]
    partition_cost : float64[P]
        What tables cost already, expected nanoseconds per event.

    Returns
    -------
    partition : int32[C]
    cost : float64[P]
    """
    return balance_partitions(
        slot_probability[clusters.key] * (CLUSTER_NS + ENTRY_NS * clusters.candidates), partition_cost
    )


def balance_partitions(expected: F8, partition_cost: F8) -> tuple[I4, F8]:
    """Assign clusters with the `expected` costs to partitions; see `partition_clusters`.

    Heavy clusters go to the lightest partition (longest processing time first); light ones round robin, by
    decreasing cost.
    """
    partition_count = len(partition_cost)
    order = np.argsort(-expected, kind="stable")
    fair_share = float(expected.sum() + partition_cost.sum()) / partition_count
    heavy = int(np.count_nonzero(expected > fair_share / HEAVY_SHARE))
    partition = np.empty(len(expected), np.int32)
    lightest = list(zip(partition_cost.tolist(), range(partition_count), strict=True))
    heapq.heapify(lightest)
    for cluster in order[:heavy].tolist():
        load, number = heapq.heappop(lightest)
        partition[cluster] = number
        heapq.heappush(lightest, (load + float(expected[cluster]), number))
    light = order[heavy:]
    by_load = np.array([number for _, number in sorted(lightest)], np.int32)
    partition[light] = by_load[np.arange(len(light)) % partition_count]
    cost = partition_cost + np.bincount(partition, expected, minlength=partition_count)
    return partition, cost
