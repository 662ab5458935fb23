"""Finds an event's clusters without the kernels, for the checks of the reproduced analysis."""

from typing import Any

from pubsub_cluster.papers.rr4089.algorithms.cluster_kernels import (
    ACCESSES,
    FIRST_TABLE,
    NONE,
    PARTS,
    SINGLE,
    TABLE,
    TABLES,
)


def parts_of(held: Any, access: int) -> tuple[int, ...]:
    """Return the predicates of an access."""
    table = int(held.access[access, TABLE])
    width = table if table < FIRST_TABLE else int(held.tables[table, 0])
    return tuple(held.access[access, PARTS : PARTS + width].tolist())


def candidates_of(held: Any, satisfied: Any) -> list[int]:
    """Return the accesses that an event meets, by going through all; see `check_kernels.candidates_of`.

    Parameters
    ----------
    held : ClusterArrays
    satisfied : int32[k]
        Predicates.
    """
    there = set(satisfied.tolist())
    live = {NONE, SINGLE, *held.live[: held.counts[TABLES]].tolist()}
    return [
        access
        for access in range(held.counts[ACCESSES])
        if int(held.access[access, TABLE]) in live and there.issuperset(parts_of(held, access))
    ]
