"""Feeds the Spark grouping job with rectangles instead of a layout."""

from collections.abc import Iterable, Iterator
from functools import partial

import numpy as np
import pyarrow as pa
from pyspark.sql import DataFrame

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.pipeline.groups.cells import _owner_batch
from pubsub_cluster.pipeline.groups.job import OWNER_CELLS_TYPE, _merged, _picked
from pubsub_cluster.tuner.multicast.grid import Grid
from pubsub_cluster.tuner.multicast.interest import rectangle_cells


def rectangle_batches(batches: Iterable[pa.RecordBatch], grid: Grid) -> Iterator[pa.RecordBatch]:
    """Yield the owners of rectangles with their cells, as `OWNER_CELLS`.

    Each input row has ``owner``, and ``<attribute>_lo`` (exclusive) and ``<attribute>_hi`` (inclusive) for
    each grid attribute. Null means unbounded.
    """
    for batch in batches:
        names = batch.column("owner").dictionary_encode()
        owner = names.indices.to_numpy(zero_copy_only=False)
        is_owned = names.indices.is_valid().to_numpy(zero_copy_only=False)
        lo, hi = (
            [_ends(batch, f"{one.attribute}_{side}", free)[is_owned] for one in grid.dimensions]
            for side, free in (("lo", -np.inf), ("hi", np.inf))
        )
        for block in rectangle_cells(owner[is_owned].astype(np.int32), lo, hi, grid):
            yield _owner_batch(names.dictionary.take(pa.array(block.owner)).to_pylist(), block.cells)


def _ends(batch: pa.RecordBatch, name: str, free: float) -> F8:
    found: F8 = batch.column(name).cast(pa.float64()).fill_null(free).to_numpy(zero_copy_only=False)
    return found


def rectangle_interests(rectangles: DataFrame, grid: Grid) -> DataFrame:
    """Return each owner's cells as `layout_interests` does, of rectangles.

    Parameters
    ----------
    rectangles : DataFrame
        ``owner string``, and ``<attribute>_lo``, ``<attribute>_hi`` (numbers) of each attribute of the grid;
        open below and closed above, null has no end.
    grid : Grid

    Raises
    ------
    CallerError
        A column is missing.
    """
    sides = [f"{dimension.attribute}_{end}" for dimension in grid.dimensions for end in ("lo", "hi")]
    picked = _picked(rectangles, ["owner", *sides])
    work = partial(rectangle_batches, grid=grid)
    return _merged(picked.mapInArrow(work, OWNER_CELLS_TYPE), grid)
