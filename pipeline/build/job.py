"""The Spark job that builds a layout folder from a catalogue of any size.

The stages are::

    subscriptions -> sorted by id range -> fragments -> parts with layouts, changes -> manifest

Executors write into the output folder and report only file names and sizes. No subscription passes through
the driver or is broadcast, so all hosts must reach the folder by the same path.

Valid subscriptions get handles 1, 2, 3, ... in byte order of their ids, unless a `handle` column supplies
them. Handles therefore do not depend on partitioning. Each part covers a range of ids.
"""

from __future__ import annotations

import itertools
import shutil
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
import orjson
import psutil
import pyarrow as pa
from py4j.protocol import Py4JError
from pyspark import TaskContext
from pyspark.errors import PySparkException
from pyspark.sql import DataFrame, SparkSession, Window
from pyspark.sql import functions as F

from pubsub_cluster.language.errors import CallerError, PubSubError, StoreError, error_from_dict
from pubsub_cluster.language.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.build.fragments import COLUMNS, FragmentWriter, WrittenFile
from pubsub_cluster.pipeline.build.parts import (
    PlacedFragment,
    make_changes,
    make_part,
    pick_events,
    place,
    read_sample,
    write_sample,
)
from pubsub_cluster.pipeline.build.subscription_rows import SPARK_TYPES
from pubsub_cluster.pipeline.io.bad_files import LEAVE_OUT, bad_file
from pubsub_cluster.pipeline.outputs import check_output, inputs_of
from pubsub_cluster.shm.files.layout_folder import (
    ChangesInfo,
    LayoutGeneration,
    PartInfo,
    begin_generation,
    publish_generation,
)
from pubsub_cluster.shm.files.packed_file import put_in_place
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.statistics.frequencies import Frequencies
from pubsub_cluster.tuner.statistics.frequencies_file import read_frequencies
from pubsub_cluster.tuner.statistics.selectivity import EventSample

WORK_DIR, REFUSED_DIR, TASKS_FILE = "work", "refused", "tasks.json"
EVENT_ID = "event_id"
ERROR_SHOWN_MAX = 2_000
LAYOUT_GROWTH = 2.5
"""Approximate size of a part with its layout, relative to its fragments."""
PART_SHARE_OF_MEMORY = 0.25
"""Fraction of host memory per part: a task holds the part, its layout and its fragments at once."""
REPORT_SCHEMA = "partition long, number long, report string"
_REPORT_NAMES, _REPORT_TYPES = ["partition", "number", "report"], [pa.int64(), pa.int64(), pa.string()]

TaskReports = list[dict[str, Any]]


def build(
    subscriptions: DataFrame,
    root: Path,
    *,
    schema: Schema = EMPTY_SCHEMA,
    limits: Limits = DEFAULT_LIMITS,
    events: DataFrame | None = None,
    statistics: Path | None = None,
    constants: CostConstants | None = None,
    parts: int | None = None,
    part_bytes: int | None = None,
    max_bytes: int | None = None,
    tell: Callable[[str], None] = lambda _: None,
) -> LayoutGeneration:
    """Build and activate the next generation of a layout folder.

    Invalid rows are written with their error and code to Parquet files in the generation's ``refused``
    folder; ``facts["refused"]`` counts them by code.

    Parameters
    ----------
    subscriptions : DataFrame
        Columns ``id`` and ``expr`` (in JSON or text form); optional ``owner``, ``valid_from``,
        ``valid_until`` (microseconds), ``metadata`` (JSON), ``handle``, and ``file``, where a row is from.
    root : Path
        The layout folder, at this path on every host; created if missing.
    schema : Schema
    limits : Limits
    events : DataFrame, optional
        Events to sample: probabilities are estimated from them.
    statistics : Path, optional
        Output of `pipeline.build.statistics.write_statistics`, readable by executors. Replaces the sample.
    constants : CostConstants, optional
        Cost model constants of the machines that will match.
    parts : int, optional
        Maximum number of parts; derived from `part_bytes` by default.
    part_bytes : int, optional
        Approximate maximum size of a part with its layout; a quarter of this host's memory by default.
    max_bytes : int, optional
        Size limit for the tables and clause clusters of each part.
    tell : callable
        Called with the name of each stage.

    Returns
    -------
    LayoutGeneration

    Raises
    ------
    CallerError
        A column is missing, or a file of the subscriptions or events cannot be read.
    StoreError
        The folder cannot be written, or what a task wrote cannot be read again.
    """
    spark = subscriptions.sparkSession
    has_handles = "handle" in subscriptions.columns
    rows = _rows(subscriptions)
    check_output(root, output_kinds.LAYOUT, [*inputs_of(subscriptions), *inputs_of(events), statistics])
    generation, folder = _begin(root)
    work = folder / WORK_DIR
    try:
        work.mkdir()
        tell("sampling events")
        samples = [] if events is None else [one["file"] for one in _sampled(events, work)]
        tell("reading subscriptions")
        slices = max(parts or 1, int(spark.conf.get("spark.sql.shuffle.partitions") or "1"))
        written = _fragments(rows, work, schema, limits, has_handles, slices)
        fragments = [one for one in written if one.kind == "fragment"]
        placed = place(fragments, parts or _part_count(fragments, part_bytes))
        version = sum(fragment.rows for fragment in fragments)
        tell("building layouts")
        tasks = _tasks(placed, version, samples, schema, constants, max_bytes)
        tasks["statistics"] = None if statistics is None else str(statistics.absolute())
        reported = _run_tasks(spark, work, tasks)
        tell("publishing")
        handles = [one.next_handle for one in fragments] if has_handles else [version + 1]
        facts: dict[str, Any] = {"version": version, "next_handle": max(handles, default=1)}
        facts["refused"] = _keep_refused(work, folder, written)
        made = _finish_generation(
            work, LayoutGeneration(folder, generation, schema, (), facts), reported, len(placed)
        )
        shutil.rmtree(work)
        publish_generation(root.absolute(), made)
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    return made


def _finish_generation(
    work: Path, begun: LayoutGeneration, reported: TaskReports, part_count: int
) -> LayoutGeneration:
    """Move the second stage's files to their final names and return the complete generation."""
    of_parts, of_changes = reported[:part_count], reported[part_count:]
    facts = {
        "build": uuid.uuid4().hex,
        "parts_by": "ranges of ids",
        "sampled_events": of_parts[0]["sampled_events"],
        "layouts": [one["summary"] for one in of_parts],
    }
    return begun._replace(
        parts=tuple(PartInfo(**one) for one in _put_in_place(work, begun.folder, "part", of_parts)),
        facts={**begun.facts, **facts},
        changes=tuple(ChangesInfo(**one) for one in _put_in_place(work, begun.folder, "changes", of_changes)),
    )


def _begin(root: Path) -> tuple[int, Path]:
    try:
        return begin_generation(root.absolute())
    except OSError as error:
        raise StoreError(
            "the layout folder cannot be written",
            seen=f"{error.strerror} ({root})",
            remedy="Choose a writable folder.",
        ) from error


def _rows(subscriptions: DataFrame) -> DataFrame:
    """Select `COLUMNS`; a duplicated handle is kept only on its first row."""
    known = set(subscriptions.columns)
    missing = sorted({"id", "expr"} - known)
    if missing:
        raise CallerError(
            "the subscriptions lack required columns",
            seen=sorted(known),
            limit=["id", "expr"],
            remedy="Prepare them: pubsub-cluster pipeline prepare",
        )
    wanted = []
    for name, kind in COLUMNS.items():
        column = F.col(name) if name in known else F.lit(None)
        wanted.append(column.cast(SPARK_TYPES[kind]).alias(name))
    rows = subscriptions.select(wanted)
    if "handle" not in known:
        return rows
    again = F.row_number().over(Window.partitionBy("handle").orderBy("id", "expr")) > 1
    return rows.withColumn("handle", F.when(again, F.lit(None)).otherwise(F.col("handle")))


def _fragments(
    rows: DataFrame, work: Path, schema: Schema, limits: Limits, has_handles: bool, slices: int
) -> list[WrittenFile]:
    """Validate and pack the rows on executors; return the written files in id order."""
    schema_json, folder = schema.to_json(), str(work)

    def write(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        writer = FragmentWriter(Path(folder), Schema.from_json(schema_json), limits, has_handles)

        def written() -> Iterator[dict[str, Any]]:
            for batch in batches:
                yield from map(WrittenFile._asdict, writer.add(batch))
            yield from map(WrittenFile._asdict, writer.finish())

        yield from _report_rows(written())

    # Sort by every column so that the winner among duplicate ids is deterministic.
    by_id = rows.repartitionByRange(slices, "id").sortWithinPartitions(*COLUMNS)
    return [WrittenFile(**reported) for reported in _collect_reports(by_id.mapInArrow(write, REPORT_SCHEMA))]


def _sampled(events: DataFrame, work: Path) -> TaskReports:
    folder = str(work)

    def sample(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        def written() -> Iterator[dict[str, Any]]:
            picked = pick_events(batches, _partition())
            if picked is not None:
                name = f"{uuid.uuid4().hex}.parquet"
                write_sample(Path(folder) / name, picked)
                yield {"file": name}

        yield from _report_rows(written())

    return _collect_reports(events.drop(EVENT_ID).mapInArrow(sample, REPORT_SCHEMA))


def _part_count(fragments: Sequence[WrittenFile], part_bytes: int | None) -> int:
    bound = part_bytes or int(PART_SHARE_OF_MEMORY * psutil.virtual_memory().total)
    needed = LAYOUT_GROWTH * sum(fragment.size_bytes for fragment in fragments)
    return max(1, -int(-needed // bound))


def _tasks(
    placed: Sequence[Sequence[PlacedFragment]],
    version: int,
    samples: list[str],
    schema: Schema,
    constants: CostConstants | None,
    max_bytes: int | None,
) -> dict[str, Any]:
    """Describe the second stage's tasks: parts first, then changes."""
    return {
        "parts": placed,
        "changes": [one for part in placed for one in part],
        "version": version,
        "samples": samples,
        "schema": schema.to_json(),
        "constants": None if constants is None else constants._asdict(),
        "max_bytes": max_bytes,
    }


def _run_tasks(spark: SparkSession, work: Path, tasks: dict[str, Any]) -> TaskReports:
    """Build parts and write changes on executors; return the reports in task order."""
    (work / TASKS_FILE).write_bytes(msgspec.json.encode(tasks))
    folder = str(work)

    def run_batches(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for batch in batches:
            for number in batch.column(0).to_pylist():
                yield from _report_rows(iter([run_task(Path(folder), number)]), number)

    count = len(tasks["parts"]) + len(tasks["changes"])
    return _collect_reports(spark.range(0, count, 1, count).mapInArrow(run_batches, REPORT_SCHEMA))


def run_task(work: Path, number: int) -> dict[str, Any]:
    """Run task `number` of the tasks file and return its report.

    The output has a random name until the driver renames it, so Spark can safely run a task twice.
    """
    tasks = orjson.loads((work / TASKS_FILE).read_bytes())
    path = work / f"{uuid.uuid4().hex}.packed"
    part_count = len(tasks["parts"])
    if number >= part_count:
        placed = PlacedFragment(*tasks["changes"][number - part_count])
        return {"facts": make_changes(work, placed, path)._asdict()}
    sample: EventSample | Frequencies | None
    if tasks["statistics"] is not None:
        sample = read_frequencies(Path(tasks["statistics"])).frequencies
    else:
        sample = read_sample([work / name for name in tasks["samples"]], Schema.from_json(tasks["schema"]))
    facts, summary = make_part(
        work,
        [PlacedFragment(*one) for one in tasks["parts"][number]],
        path,
        tasks["version"],
        sample,
        None if tasks["constants"] is None else CostConstants(**tasks["constants"]),
        tasks["max_bytes"],
    )
    sampled_events = 0 if sample is None else sample.event_count
    return {"facts": facts._asdict(), "summary": summary, "sampled_events": sampled_events}


def _report_rows(reports: Iterator[dict[str, Any]], number: int | None = None) -> Iterator[pa.RecordBatch]:
    """Yield a task's reports as `REPORT_SCHEMA` rows; a `PubSubError` or `OSError` becomes the last row."""
    partition = _partition() if number is None else 0
    place_of = itertools.count() if number is None else itertools.repeat(number)
    while True:
        is_over = False
        try:
            one = next(reports, None)
        except PubSubError as error:
            one, is_over = {"error": error.to_dict()}, True
        except OSError as error:
            wrapped = StoreError(
                "a file cannot be written or read",
                seen=f"{error.strerror} ({error.filename})",
                remedy="Check free disk space and that every executor can access the folder.",
            )
            one, is_over = {"error": wrapped.to_dict()}, True
        if one is None:
            return
        columns = [[partition], [next(place_of)], [orjson.dumps(one).decode()]]
        arrays = [pa.array(column, kind) for column, kind in zip(columns, _REPORT_TYPES, strict=True)]
        yield pa.RecordBatch.from_arrays(arrays, names=_REPORT_NAMES)
        if is_over:
            return


def _partition() -> int:
    context = TaskContext.get()
    return 0 if context is None else context.partitionId()


def _collect_reports(reports: DataFrame) -> TaskReports:
    """Collect the task reports in order; raise the first error they contain."""
    try:
        rows = sorted((row["partition"], row["number"], row["report"]) for row in reports.collect())
    except (PySparkException, Py4JError) as error:
        bad = bad_file(error)
        if bad is not None:
            raise CallerError(
                "a file cannot be read", seen=f"{bad.file}: {bad.cause}", remedy=LEAVE_OUT
            ) from error
        raise StoreError(
            "Spark could not read the input or run a task", seen=str(error)[:ERROR_SHOWN_MAX]
        ) from error
    found = [orjson.loads(text) for _, _, text in rows]
    for reported in found:
        if "error" in reported:
            raise error_from_dict(reported["error"])
    return found


def _put_in_place(work: Path, folder: Path, kind: str, reported: TaskReports) -> list[dict[str, Any]]:
    """Move task outputs to their final names; return their descriptions."""
    found = []
    for number, one in enumerate(reported):
        name = f"{kind}-{number:05d}.packed"
        put_in_place(work / one["facts"]["file"], folder / name)
        found.append({**one["facts"], "file": name})
    return found


def _keep_refused(work: Path, folder: Path, written: Iterable[WrittenFile]) -> dict[str, int]:
    """Move the rejects files into the generation; return row counts by error code."""
    codes: dict[str, int] = {}
    for number, one in enumerate(one for one in written if one.kind == REFUSED_DIR):
        (folder / REFUSED_DIR).mkdir(exist_ok=True)
        put_in_place(work / one.file, folder / REFUSED_DIR / f"part-{number:05d}.parquet")
        for code, count in one.codes.items():
            codes[code] = codes.get(code, 0) + count
    return codes
