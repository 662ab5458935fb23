"""Input and output files of the multicast grouping job.

The output is::

    OUTPUT/groups.json   the grid, the group of each cell, the cost of each group
    OUTPUT/members/      Parquet: group int, owner string

To find an event's group, locate its cell with `tuner.multicast.grid.Grid.from_json` and look it up in
``of_cell``; -1 is the catch-all set.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import orjson
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.types import NumericType

from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.groups.job import GroupingResult
from pubsub_cluster.pipeline.io.bad_files import plain_path
from pubsub_cluster.pipeline.io.frames import read_frames, union_of
from pubsub_cluster.pipeline.io.listing import list_input
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.outputs import check_output, inputs_of
from pubsub_cluster.pipeline.storage.files import locate_table, writing_into
from pubsub_cluster.pipeline.storage.sharing import check_shared

GROUPS_FILE, MEMBERS_FOLDER = "groups.json", "members"


class RejectedFile(NamedTuple):
    """An input file that was skipped.

    Attributes
    ----------
    file : str
    rows : int or None
        None if the row count is unreadable.
    reason : str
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

    Parameters
    ----------
    found : GroupingResult
    output : path or URI
        Output folder; created if missing.
    facts : dict
        Extra keys for ``groups.json``.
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
