"""Owners' interests from a whole catalogue: the reference for the incremental and Spark versions."""

import numpy as np

from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.tuner.multicast.grid import Grid
from pubsub_cluster.tuner.multicast.groups import Interests
from pubsub_cluster.tuner.multicast.interest import owner_cells


def catalogue_interests(
    reader: CatalogueReader, counts: CatalogueCounts, grid: Grid, version: int = 0
) -> Interests:
    """Return the interests of all owners of a catalogue, as of a version."""
    names: list[str] = []
    blocks = [np.zeros((0, grid.word_count), np.uint64)]
    for block in owner_cells(reader, counts, grid, version):
        names += [reader.owner_name(number) for number in block.owner.tolist()]
        blocks.append(block.cells)
    order = sorted(range(len(names)), key=names.__getitem__)
    return Interests(tuple(names[at] for at in order), np.concatenate(blocks)[order])
