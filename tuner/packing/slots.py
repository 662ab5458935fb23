"""Packs the clauses and programs that no table holds, and lists the clusters of each slot.

A clause whose access predicate is a list is reached from the slot of each member. Usually it is copied into
each member's cluster. If many clauses have the same long list, they form one *shared* cluster instead, to
which the slots of all members point. 5,000 clauses with a list of 100,000 then take 5,000 entries and 100,000
pointers, not 500 million entries.
"""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.tuner.model.access import AccessPaths, choose_access
from pubsub_cluster.tuner.model.copies import SHARING_SLOWDOWN_MAX, memory_factor
from pubsub_cluster.tuner.model.entries import Bools, Entries
from pubsub_cluster.tuner.model.predicates import Predicates
from pubsub_cluster.tuner.model.source import Clauses
from pubsub_cluster.tuner.packing.clusters import BlobWriter, Sections, pack_entries
from pubsub_cluster.tuner.packing.pack import ResidualOrder, make_residuals


class PackedSlots(NamedTuple):
    """The clusters in order of their slots, and for each clause whether several slots lead to it."""

    clusters: Sections
    is_repeated: Bools


def pack_slots(
    clauses: Clauses,
    target: I4,
    is_only: Bools,
    known: tuple[Predicates, AccessPaths, ResidualOrder],
    blob: BlobWriter,
) -> PackedSlots:
    """File each clause under the slots of its access predicate, or under "always" if it has none.

    Parameters
    ----------
    clauses : Clauses
    target : int32[m]
        The row of each clause, or ``~program``.
    is_only : bool[m]
        The target is a row that has no other clause.
    known : tuple
        Per-predicate data.
    blob : BlobWriter
    """
    predicates, ways, order = known
    access = choose_access(clauses.start, clauses.literal, ways)
    filed = np.flatnonzero(access >= 0)
    predicate = (clauses.literal[access[filed]] >> 1).astype(np.int64)
    is_residual = np.ones(len(clauses.literal), bool)
    is_residual[access[filed]] = ~ways.is_implied[predicate]
    residual, start, shape = make_residuals(clauses, is_residual, None, order)
    is_repeated = np.zeros(len(target), bool)
    is_repeated[filed] = np.diff(ways.slot_start)[predicate] > 1
    once = is_only & ~is_repeated

    def pack(key: I8, clause: I8, is_chained: bool) -> Sections:
        entries = Entries(key, target[clause], start[clause], shape[clause], residual, once[clause])
        return pack_entries(entries, predicates, is_chained, blob)

    is_shared = _shared_lists(predicate, predicates, ways)
    slot, slot_count = ways.slots_of(predicate[~is_shared])
    always = np.flatnonzero(access < 0)
    slot = np.append(slot, np.full(len(always), ways.always_slot))
    clusters = pack(slot, np.append(np.repeat(filed[~is_shared], slot_count), always), False)
    if is_shared.any():
        shared = _point_members(pack(predicate[is_shared], filed[is_shared], True), ways)
        by_slot = np.argsort(np.append(clusters.key, shared.key), kind="stable")
        clusters = Sections._make(np.append(*pair)[by_slot] for pair in zip(clusters, shared, strict=True))
    return PackedSlots(clusters, is_repeated)


def _shared_lists(access: I8, predicates: Predicates, ways: AccessPaths) -> Bools:
    """Return for each clause's access predicate whether it is a list whose clauses share one cluster.

    Sharing saves the copies, but an event then visits a cluster for each list that has its value.
    """
    lists, use_count = np.unique(access[predicates.is_set[access]], return_counts=True)
    is_shared = np.zeros(len(predicates.is_set), bool)
    if (use_count > 1).any():
        slot, length = ways.slots_of(lists)
        overlap = np.add.reduceat(np.bincount(slot)[slot], np.cumsum(length) - length) / length
        members, clause_count = predicates.members_per_use[lists], predicates.clause_count
        saving = memory_factor(length, members, clause_count)
        saving /= memory_factor(1.0 + length / use_count, members, clause_count)
        is_shared[lists] = saving > np.minimum(overlap + 1.0, SHARING_SLOWDOWN_MAX)
    return is_shared[access]


def _point_members(chains: Sections, ways: AccessPaths) -> Sections:
    """Turn chains whose keys are lists into one cluster for each member, all pointing to the same chain."""
    lists, first = np.unique(chains.key, return_index=True)
    slot, length = ways.slots_of(lists)
    chain = np.repeat(first, length)
    candidates = np.repeat(np.add.reduceat(chains.candidates, first), length)
    return Sections(slot, chains.start[chain], candidates, chains.entry[chain])
