"""The segment in which the tuner passes multicast groups to the coordinator."""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.owner import Owner

FAMILY = "group_map"
UNICAST = -1
"""Marks a cell whose events are sent by unicast."""


class GroupMap(NamedTuple):
    """Groups over the cells of a grid.

    Attributes
    ----------
    grid_json : bytes
        `tuner.multicast.grid.Grid` as JSON.
    of_cell : int32[cells]
        Group of each cell, numbered from 1; or `UNICAST`.
    members : sequence of int32[m]
        For groups 1, 2, ...: ascending indices into the requested owners.
    """

    grid_json: bytes
    of_cell: npt.NDArray[np.int32]
    members: Sequence[npt.NDArray[np.int32]]


def write_group_map(groups: GroupMap, number: int, owner: Owner) -> str:
    """Write groups into a new segment, complete when this returns; return its name.

    Raises
    ------
    SegmentError
        Not enough shared memory; nothing is left behind.
    """
    start = np.cumsum([0, *map(len, groups.members)])
    lengths = {
        "grid_bytes": len(groups.grid_json),
        "cells": len(groups.of_cell),
        "groups": len(groups.members),
        "members": int(start[-1]),
    }
    family = FamilySegment.create(FAMILY, lengths, number, owner)
    family.column("grid_json")[:] = np.frombuffer(groups.grid_json, np.uint8)
    family.column("cell_group")[:] = groups.of_cell
    family.column("member_start")[:] = start
    family.column("member")[:] = np.concatenate([np.zeros(0, np.int32), *groups.members])
    family.close()
    return family.name


def read_group_map(name: str) -> GroupMap:
    """Return a private copy of the groups in a segment.

    Raises
    ------
    SegmentError
        Missing, foreign, of another version or size.
    """
    family = FamilySegment.attach(FAMILY, name)
    start, member = family.column("member_start").tolist(), family.column("member")
    found = GroupMap(
        family.column("grid_json").tobytes(),
        family.column("cell_group").copy(),
        [member[first:stop].copy() for first, stop in pairwise(start)],
    )
    family.close()
    return found
