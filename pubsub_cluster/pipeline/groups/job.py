"""The Spark job that forms multicast groups, with the same result as `tuner.multicast.groups`.

1. Executors count events per cell and find each owner's cells.
2. Member counts #l(g) and signatures of l(g) are aggregated per cell.
3. The driver selects the cells to keep, collects their members and groups the cells.
4. Executors emit (group, owner) rows.

All sums are integers, so row order and partitioning do not affect the result. The driver receives only
per-cell totals (at most `tuner.multicast.grid.CELLS_MAX`) and one bit per kept cell and owner.

The output has ``members/``, a Parquet table of ``group`` and ``owner``, and ``groups.json`` with the grid,
the group of each cell and the cost of each group. To find an event's group, locate its cell with
`tuner.multicast.grid.Grid.from_json` and look it up in ``of_cell``; -1 is the catch-all set.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T
from pyspark.sql.types import NumericType

from pubsub_cluster.base.arrays import F8, I8, bit_counts
from pubsub_cluster.base.errors import CallerError, LimitError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.groups.cells import (
    REFUSED,
    Layout,
    count_batches,
    interest_batches,
    kept_batches,
    kept_members,
    member_batches,
    merge_batches,
    read_events,
    total_batches,
    totals_of,
)
from pubsub_cluster.pipeline.io.bad_files import plain_path
from pubsub_cluster.pipeline.io.frames import read_frames, union_of
from pubsub_cluster.pipeline.io.listing import list_input
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.outputs import check_output, check_shared, inputs_of, with_inputs
from pubsub_cluster.pipeline.storage.files import locate_table, writing_into
from pubsub_cluster.pipeline.storage.layouts import open_layout, select_parts
from pubsub_cluster.storage.layout_folder import LayoutGeneration
from pubsub_cluster.tuner.multicast.clustering import CellGrouping, form, group_members
from pubsub_cluster.tuner.multicast.grid import CELLS_PER_ATTRIBUTE_DEFAULT, Grid, Spacing, grid_of_sample
from pubsub_cluster.tuner.multicast.groups import (
    CellTotals,
    GroupOptions,
    Groups,
    KeptCells,
    check_options,
    describe_groups,
    keep_cells,
)

SAMPLE_EVENTS = 10_000
"""Number of events sampled to choose the grid's cuts."""
SAMPLE_SEED = 1
DRIVER_BYTES_MAX = 1 << 30
"""Limit on membership bitmaps at the driver: enough for 6,000 cells and 1.4 million owners."""

OWNER_CELLS_TYPE = "owner string, cells binary"
GROUPS_FILE, MEMBERS_FOLDER = "groups.json", "members"


class CellWeights(NamedTuple):
    """The distribution of events over grid cells.

    `weight` has the events in each cell. Those that violate the schema count only as `refused`.
    """

    weight: F8
    event_count: int
    refused: int


class GroupingResult(NamedTuple):
    """The multicast groups of a catalogue's owners.

    Attributes
    ----------
    members : DataFrame
        ``group int, owner string``: M_q, in no order.
    owner_count : int
        Owners with an interest in some cell.
    kept : DataFrame
        The source of `members`; persisted until `release`.
    """

    groups: Groups
    members: DataFrame
    owner_count: int
    events: CellWeights
    kept: DataFrame

    def release(self) -> None:
        """Unpersist the cached data; using `members` afterwards recomputes it."""
        self.kept.unpersist()


def choose_grid(
    events: DataFrame,
    attributes: Sequence[str],
    schema: Schema = EMPTY_SCHEMA,
    cells: int = CELLS_PER_ATTRIBUTE_DEFAULT,
    spacing: Spacing = "quantile",
) -> Grid:
    """Choose a grid from a random sample of events collected on the driver.

    The sample is deterministic for a given partitioning. See `tuner.multicast.grid.grid_of_sample`.

    Raises
    ------
    CallerError
        An attribute has no column, or no value in any sampled event.
    EventError
        All sampled events break the schema.
    LimitError
        The grid would have too many cells.
    """
    picked = _picked(events, attributes).orderBy(F.rand(SAMPLE_SEED)).limit(SAMPLE_EVENTS).toArrow()
    batch = pa.record_batch([column.combine_chunks() for column in picked.columns], schema=picked.schema)
    raw = read_events(batch, schema)
    if raw.event_count and len(raw.refused) == raw.event_count:
        raise raw.refused[0]
    return grid_of_sample([raw], attributes, cells, spacing)


def weigh_cells(events: DataFrame, grid: Grid, schema: Schema = EMPTY_SCHEMA) -> CellWeights:
    """Count events by cell; the counts are brought to the driver.

    Raises
    ------
    CallerError
        A grid attribute has no column.
    """
    picked = _picked(events, [dimension.attribute for dimension in grid.dimensions])
    counted = picked.mapInArrow(partial(count_batches, grid=grid, schema=schema), "cell long, count long")
    table = counted.groupBy("cell").agg(F.sum("count").alias("count")).toArrow()
    cell, count = table.column("cell").to_numpy(), table.column("count").to_numpy()
    inside = cell >= 0
    weight = np.zeros(grid.cell_count)
    weight[cell[inside]] = count[inside]
    refused = int(count[cell == REFUSED].sum())
    return CellWeights(weight, int(count.sum()) - refused, refused)


def layout_interests(
    session: SparkSession, layout: LayoutGeneration, grid: Grid, tasks: int | None = None
) -> DataFrame:
    """Return one ``owner string, cells binary`` row per owner.

    There are at least `tasks` tasks, by default as many as shuffle partitions.
    """
    tasks = tasks or int(session.conf.get("spark.sql.shuffle.partitions") or 1)
    shares = -(-tasks // len(layout.parts)) if layout.parts else 1
    work = Layout(select_parts(session, layout, [(idx,) for idx in range(len(layout.parts))]), shares)
    count = len(layout.parts) * shares
    found = session.range(0, count, 1, max(count, 1)).mapInArrow(
        partial(interest_batches, layout=work, grid=grid), OWNER_CELLS_TYPE
    )
    return found if len(layout.parts) <= 1 else _merged(found, grid)


def _merged(interests: DataFrame, grid: Grid) -> DataFrame:
    by_owner = interests.repartition("owner").sortWithinPartitions("owner")
    return by_owner.mapInArrow(partial(merge_batches, grid=grid), OWNER_CELLS_TYPE)


def find_groups(
    events: DataFrame,
    layout: str | Path | LayoutGeneration,
    attributes: Sequence[str],
    options: GroupOptions = GroupOptions(),  # noqa: B008
    *,
    cells: int = CELLS_PER_ATTRIBUTE_DEFAULT,
    spacing: Spacing = "quantile",
    tasks: int | None = None,
    driver_bytes_max: int = DRIVER_BYTES_MAX,
    tell: Callable[[str], None] = lambda _: None,
) -> GroupingResult:
    """Form groups of the owners of a built catalogue.

    Parameters
    ----------
    events : DataFrame
        Representative events, one column per attribute.
    layout : path, URI or LayoutGeneration
        A folder of ``pipeline build``.
    attributes : sequence of str
        The grid's attributes.
    cells, spacing
        As for `choose_grid`.
    tasks : int
        As for `layout_interests`.
    driver_bytes_max : int
        As for `group_owners`.
    tell : callable, optional
        Called with the name of each stage.

    Raises
    ------
    CallerError
        An option is out of range, or an attribute has no column or no values.
    LimitError
        The grid would have too many cells, or the kept ones' members are too large for the driver.
    StoreError
        The layout cannot be used.
    """
    check_options(options)
    generation = open_layout(layout, events.sparkSession)
    tell("choosing a grid")
    grid = choose_grid(events, attributes, generation.schema, cells, spacing)
    tell(f"counting events in {grid.cell_count:,} cells")
    weights = weigh_cells(events, grid, generation.schema)
    interests = layout_interests(events.sparkSession, generation, grid, tasks)
    found = group_owners(interests, grid, weights, options, driver_bytes_max=driver_bytes_max, tell=tell)
    return found._replace(members=with_inputs(found.members, [*inputs_of(events), generation.location]))


def group_owners(
    interests: DataFrame,
    grid: Grid,
    weights: CellWeights,
    options: GroupOptions = GroupOptions(),  # noqa: B008
    *,
    driver_bytes_max: int = DRIVER_BYTES_MAX,
    tell: Callable[[str], None] = lambda _: None,
) -> GroupingResult:
    """Form groups of owners by their interests.

    `interests` is from `layout_interests`, and is persisted during the call. `tell` gets the name of each
    stage. Raises `CallerError` if an option is out of range, and `LimitError` if the membership bitmaps of
    the kept cells would take more than `driver_bytes_max` on the driver.
    """
    check_options(options)
    with _persisted(interests) as held:
        tell("finding the interested owners of each cell")
        totals, owner_count = _totals(held, grid)
        kept = keep_cells(weights.weight, totals, options)
        tell(f"grouping {len(kept.cell):,} hyper-cells of {owner_count:,} owners")
        of_kept = held.mapInArrow(partial(kept_batches, grid=grid, kept=kept.cell), OWNER_CELLS_TYPE)
        of_kept = of_kept.persist()
        try:
            formed, sizes = _form(of_kept, kept, options, owner_count, driver_bytes_max)
        except BaseException:
            of_kept.unpersist()
            raise
    groups = describe_groups(grid, kept, formed, sizes, max(weights.event_count, 1))
    members = of_kept.mapInArrow(partial(member_batches, group=formed.group), "group int, owner string")
    return GroupingResult(groups, members, owner_count, weights, of_kept)


@contextmanager
def _persisted(table: DataFrame) -> Iterator[DataFrame]:
    held = table.persist()
    try:
        yield held
    finally:
        held.unpersist()


def _totals(interests: DataFrame, grid: Grid) -> tuple[CellTotals, int]:
    """Return the per-cell totals and the number of owners."""
    parts = interests.mapInArrow(
        partial(total_batches, grid=grid), "cell long, size long, low long, high long"
    )
    added = parts.groupBy("cell").agg(
        F.sum("size").alias("size"), F.bit_xor("low").alias("low"), F.bit_xor("high").alias("high")
    )
    return totals_of(added.toArrow(), grid)


def _form(
    of_kept: DataFrame, kept: KeptCells, options: GroupOptions, owner_count: int, driver_bytes_max: int
) -> tuple[CellGrouping, I8]:
    """Return the groups of kept cells, and how many members each has."""
    size_bytes = owner_count * len(kept.cell) // 8
    if size_bytes > driver_bytes_max:
        raise LimitError(
            "the membership bitmaps of the kept cells are too large for the driver (bytes)",
            seen=size_bytes,
            limit=driver_bytes_max,
            remedy="Keep fewer cells, or raise `driver_bytes_max`.",
            limit_name="driver_bytes_max",
        )
    bits = kept_members(of_kept.select("cells").toArrow(), len(kept.cell))
    formed = form(options.method, kept.weight, bits, options.group_count, options.measure)
    return formed, bit_counts(group_members(bits, formed.group))


def _picked(table: DataFrame, names: Sequence[str]) -> DataFrame:
    """Select columns, casting decimals to doubles because events have no decimal type."""
    missing = [name for name in names if name not in table.columns]
    if missing:
        raise CallerError(f"there is no column {missing[0]!r}", seen=table.columns)
    decimals = {field.name for field in table.schema if isinstance(field.dataType, T.DecimalType)}
    return table.select(
        [
            column_named(name).cast("double").alias(name) if name in decimals else column_named(name)
            for name in names
        ]
    )


class RejectedFile(NamedTuple):
    """An input file that was skipped.

    `rows` is None if the row count is unreadable.
    """

    file: str
    rows: int | None
    reason: str


def open_events(
    session: SparkSession, paths: Sequence[str], attributes: Sequence[str]
) -> tuple[DataFrame, list[RejectedFile]]:
    """Return the grid's columns of Parquet, ORC or Delta events, and the files that cannot be used.

    A file is rejected if its footer is damaged, or if a column has another type than in the files before it.

    Raises
    ------
    CallerError
        There is no file, or none that can be read.
    """
    frames, listing = read_frames(session, list_input(session, paths))
    listing.check_readable()
    rejected = [RejectedFile(file, None, f"it cannot be read: {cause}") for file, cause in listing.bad]
    expected: dict[str, str] = {}
    usable = []
    for frame in frames:
        kinds = {
            field.name: "number" if isinstance(field.dataType, NumericType) else field.dataType.simpleString()
            for field in frame.schema
            if field.name in attributes
        }
        if other := next((name for name in kinds if expected.get(name, kinds[name]) != kinds[name]), None):
            reason = f"column {other} is {kinds[other]}, but {expected[other]} in the first file"
            counts = frame.groupBy(F.input_file_name()).count().collect()
            rejected += [RejectedFile(plain_path(file), rows, reason) for file, rows in counts]
        else:
            expected |= kinds
            usable.append(frame.select(*map(column_named, kinds)))
    return union_of(usable), sorted(rejected)


def write_groups(found: GroupingResult, output: str | Path, facts: dict[str, Any]) -> dict[str, Any]:
    """Write groups and members, replacing an earlier result; return the content of ``groups.json``.

    The folder `output` is created if it is missing. `facts` are further keys for ``groups.json``.
    """
    spark = found.members.sparkSession
    check_output(output, output_kinds.GROUPS, inputs_of(found.members), spark)
    check_shared(output, spark)
    body = {**facts, "owners": found.owner_count, "events": found.events.event_count}
    body |= {"refused_events": found.events.refused, **found.groups.to_json()}
    found.members.write.mode("overwrite").parquet(f"{absolute(output)}/{MEMBERS_FOLDER}")
    with writing_into(locate_table(output, spark)) as local:
        part = local / f"{GROUPS_FILE}.part"
        part.write_bytes(orjson.dumps(body))
        part.replace(local / GROUPS_FILE)
    return body
