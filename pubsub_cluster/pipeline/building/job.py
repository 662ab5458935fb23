"""The Spark job that builds a layout folder from a catalogue of any size.

The stages are::

    subscriptions -> sorted by id range -> fragments -> parts with layouts, changes -> manifest

Executors do the work of each stage (`pipeline.building.parts`) and pass files on through a workspace
(`pipeline.building.workspace`). The driver activates the result (`pipeline.building.generations`).

Valid subscriptions get handles 1, 2, 3, ... in byte order of their ids, unless a `handle` column supplies
them. Handles therefore do not depend on partitioning. Each part covers a range of ids.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
from py4j.protocol import Py4JError
from pyspark.errors import PySparkException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.user_warnings import SubscriptionWarning, warn
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.building import generations
from pubsub_cluster.pipeline.building.fragments import WrittenFile
from pubsub_cluster.pipeline.building.generations import WORK_DIR
from pubsub_cluster.pipeline.building.parts import (
    LayoutInputs,
    PlacedFragment,
    changes_task,
    part_task,
    place,
    sample_events,
    write_fragments,
)
from pubsub_cluster.pipeline.building.workspace import RemoteWorkspace, Report, SharedWorkspace, Task
from pubsub_cluster.pipeline.io.bad_files import LEAVE_OUT, bad_file
from pubsub_cluster.pipeline.layers import LAYER_FACT
from pubsub_cluster.pipeline.matching.columns import columns_of
from pubsub_cluster.pipeline.outputs import check_output, inputs_of
from pubsub_cluster.pipeline.reading.rows import COLUMNS, ROW_SCHEMA, Rules
from pubsub_cluster.pipeline.reading.tables import (
    lookalike_notes,
    missing_columns,
    standard_rows,
    with_standard_names,
)
from pubsub_cluster.pipeline.spark.failures import root_cause
from pubsub_cluster.pipeline.spark.memory import executor_memory_bytes
from pubsub_cluster.pipeline.storage.files import Location, local_copy, locate, remove, writing_into
from pubsub_cluster.storage.layout_folder import ChangesInfo, LayoutGeneration, PartInfo
from pubsub_cluster.storage.packed_file import put_in_place
from pubsub_cluster.system.memory import collection_paused
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.statistics.frequencies_file import read_frequencies, to_bytes

REFUSED_DIR = REFUSED_CODE = "refused"
EVENT_ID = "event_id"
LAYOUT_GROWTH = 2.5
"""Approximate size of a part with its layout, relative to its fragments."""
TASK_BYTES, ROW_BYTES = 2 << 20, 100
"""Input of a task, and what a row adds to its expression. A smaller task spends most of its time starting."""
TASKS_PER_PART_MIN = 10
"""A part consists of whole fragments, and is several times as large as its input."""
PART_SHARE_OF_MEMORY = 0.25
"""Fraction of executor memory per part: a task holds the part, its layout and its fragments at once."""


class LayerOptions(NamedTuple):
    """How a stream builds one of its layers; for `is_delta` and `is_stored`, see `FragmentWriter`."""

    is_delta: bool = False
    task_count_max: int | None = None
    is_stored: bool = False


def build(
    subscriptions: DataFrame,
    root: str | Path,
    *,
    schema: Schema = EMPTY_SCHEMA,
    limits: Limits = DEFAULT_LIMITS,
    events: DataFrame | None = None,
    statistics: str | Path | None = None,
    constants: CostConstants | None = None,
    parts: int | None = None,
    part_bytes: int | None = None,
    max_bytes: int | None = None,
    strict: bool = False,
    tell: Callable[[str], None] = lambda _: None,
    on_warning: Callable[[str], None] = lambda summary: warn(summary, SubscriptionWarning),
) -> LayoutGeneration:
    """Compile and index a table of rules once, for many jobs: add a generation to a layout folder.

    The valid rules become active. Each invalid one is a row of the Parquet table
    ``f"{result.location}/refused"``, with its ``id``, ``owner``, ``error`` and ``code``;
    ``result.facts["refused"]`` counts them by code. If no row is valid, the build fails and the active
    generation stays. A table without rows gives an empty generation.

    Parameters
    ----------
    subscriptions : DataFrame
        Columns ``id`` and ``expr`` (in JSON or text form); optional ``owner``, ``valid_from``,
        ``valid_until`` (timestamps, dates, text or microseconds), ``metadata`` (JSON, a struct or a map),
        ``enabled``, ``clear_when``, ``queue``, ``dialect`` and ``handle`` (a number). Others are ignored.
    root : path or URI
        The layout folder; created if missing. A plain path must be mounted on every host.
    schema : Schema
        Declares attributes, as for `Engine`.
    limits : Limits
        Bounds on a rule's size, as for `Engine`.
    events : DataFrame, optional
        A sample to fit the index to. Its columns count as declared, as in `match`.
    statistics : path or URI, optional
        The file that ``pipeline statistics`` writes. Replaces the sample.
    constants : CostConstants, optional
        Cost model constants of the machines that will match.
    parts : int, optional
        Maximum number of parts; derived from `part_bytes` by default.
    part_bytes : int, optional
        Approximate maximum size of a part with its layout; a quarter of an executor's memory by default.
    max_bytes : int, optional
        Size limit for the tables and clause clusters of each part.
    strict : bool
        Fail, and keep the active generation, if any row is invalid.
    tell : callable
        Called with the name of each stage.
    on_warning : callable
        Called once for each kind of likely mistake, and once if rows were refused. The default issues a
        `SubscriptionWarning`.

    Returns
    -------
    LayoutGeneration
        The new generation. As the rules of `match`, it stands for this one even after later builds.

    Raises
    ------
    CallerError
        A column is missing or of a wrong type, a file cannot be read, or rows are invalid as
        described above. In that case ``fields["refused"]`` counts them by code.
    StoreError
        The folder cannot be written, or what a task wrote cannot be read again.
    """
    arguments = dict(locals())
    for text in lookalike_notes(with_standard_names(subscriptions).columns):
        on_warning(text)
    return build_on_executors(**arguments)


def build_on_executors(
    subscriptions: DataFrame,
    root: str | Path,
    *,
    schema: Schema,
    limits: Limits,
    events: DataFrame | None = None,
    statistics: str | Path | None = None,
    constants: CostConstants | None = None,
    parts: int | None = None,
    part_bytes: int | None = None,
    max_bytes: int | None = None,
    strict: bool = False,
    tell: Callable[[str], None] = lambda _: None,
    on_warning: Callable[[str], None],
    layer: LayerOptions | None = None,
) -> LayoutGeneration:
    """Do `build`, or make a `layer` of a stream from rows that are `marked_as_own`."""
    spark = subscriptions.sparkSession
    columns = with_standard_names(subscriptions).columns
    if missing := [name for name in ("id", "expr") if name not in columns]:
        raise missing_columns(missing, columns)
    rows, has_handles = standard_rows(subscriptions), "handle" in columns
    check_output(
        root, output_kinds.LAYOUT, [*inputs_of(subscriptions), *inputs_of(events), statistics], spark
    )
    frequencies = None if statistics is None else _read_statistics(locate(statistics, spark))
    number, target = generations.begin(locate(root, spark))
    with _building(target) as (folder, work), _task_errors():
        workspace = (
            SharedWorkspace(spark, work)
            if isinstance(target, Path)
            else RemoteWorkspace(spark, work, target / WORK_DIR)
        )
        tell("sampling events")
        sampled = [] if events is None else workspace.map_partitions(events.drop(EVENT_ID), sample_events)
        tell("reading subscriptions")
        is_delta, task_count_max, is_stored = layer or LayerOptions()
        write = partial(
            write_fragments,
            schema=schema,
            limits=limits,
            has_handles=has_handles,
            is_delta=is_delta,
            is_stored=is_stored,
            columns=[] if events is None else [name for one in columns_of(events) for name, _ in one.types],
        )
        with _sorted_by_id(rows, parts, part_bytes, task_count_max) as by_id:
            written = workspace.map_partitions(by_id, write)
        fragments, refused = _by_kind(written)
        size_bytes = sum(fragment.size_bytes for fragment in fragments)
        placed = place(fragments, parts or part_count_for(spark, size_bytes, part_bytes))
        version = sum(fragment.rows for fragment in fragments)
        if refused:
            workspace.collect(refused)
        refused_counts = _keep_refused(folder, refused)
        if refused and (strict or not (version or layer is not None)):
            raise _not_activated(folder, refused_counts, version)
        tell("building layouts")
        samples = [one["file"] for one in sampled]
        inputs = LayoutInputs(version, schema, samples, frequencies, constants, max_bytes)
        reported = workspace.run_tasks(_tasks(placed, inputs))
        tell("publishing")
        workspace.collect(reported)
        facts: dict[str, Any] = {"refused": refused_counts} | ({} if layer is None else {LAYER_FACT: True})
        facts["untuned"] = events is None and statistics is None and max_bytes is None
        begun = LayoutGeneration(folder, number, schema, (), facts)
        made = _finish_generation(begun, target, limits, _next_handle(fragments, has_handles), reported)
    # Not undone on an error: a write that reports a failure may yet have activated the generation.
    generations.publish(target.parent, made)
    for summary in _warning_summaries(fragments):
        on_warning(summary)
    if refused and layer is None:
        on_warning(
            f"{sum(refused_counts.values()):,} of the rows were refused and match nothing. They are in "
            f"{made.location}/{REFUSED_DIR}, each with its error. [{REFUSED_CODE}]"
        )
    return made


@collection_paused()
def build_on_driver(
    rules: Rules,
    root: Location,
    facts: dict[str, Any] | None = None,
    is_delta: bool = False,
    is_stored: bool = False,
) -> tuple[LayoutGeneration, list[str]]:
    """Like `build`, in this process and as one part; also return the warnings. No invalid rule fails it."""
    rows = sorted(rules.rows, key=lambda row: row.get("id") or "")
    number, target = generations.begin(root)
    with _building(target) as (folder, work):
        written = write_fragments(
            work,
            iter([pa.RecordBatch.from_pylist(rows, ROW_SCHEMA)]),
            schema=rules.schema,
            limits=rules.limits,
            has_handles=rules.has_handles,
            is_delta=is_delta,
            is_stored=is_stored,
        )
        fragments, refused = _by_kind(list(written))
        inputs = LayoutInputs(sum(one.rows for one in fragments), rules.schema)
        reported = [report for task in _tasks(place(fragments, 1), inputs) for report in task.run(work)]
        facts = {"refused": _keep_refused(folder, refused), **(facts or {})}
        begun = LayoutGeneration(folder, number, rules.schema, (), facts)
        made = _finish_generation(
            begun, target, rules.limits, _next_handle(fragments, rules.has_handles), reported
        )
    generations.publish(root, made)
    return made, list(_warning_summaries(fragments))


@contextmanager
def _sorted_by_id(
    rows: DataFrame, parts: int | None, part_bytes: int | None, count_max: int | None
) -> Iterator[DataFrame]:
    """Yield the rows in as many ranges of ids as their size calls for, and at least one for each part."""
    rows.persist()  # they are measured, sampled for the ranges and sorted, and may be costly to compute
    try:
        [(count, size_bytes)] = rows.agg(F.count(F.lit(1)), F.sum(F.octet_length("expr"))).collect()
        task_bytes = min(TASK_BYTES, (part_bytes or math.inf) / TASKS_PER_PART_MIN)
        needed = math.ceil((count * ROW_BYTES + (size_bytes or 0)) / task_bytes)
        setting = rows.sparkSession.conf.get("spark.sql.shuffle.partitions") or ""
        slices = max(parts or 1, min(needed, int(setting)) if setting.isdigit() else needed)
        # Sort by every column so that the winner among duplicate ids is deterministic.
        yield rows.repartitionByRange(min(slices, count_max or slices), "id").sortWithinPartitions(*COLUMNS)
    finally:
        rows.unpersist()


def _by_kind(written: Sequence[Report]) -> tuple[list[WrittenFile], list[Report]]:
    """Return the fragments, and the reports of the files with refused rows."""
    files = (WrittenFile(*map(one.__getitem__, WrittenFile._fields)) for one in written)
    refused = [one for one in written if one["kind"] == REFUSED_DIR]
    return [file for file in files if file.kind != REFUSED_DIR], refused


def _next_handle(fragments: Sequence[WrittenFile], has_handles: bool) -> int:
    if has_handles:
        return max((one.next_handle for one in fragments), default=1)
    return sum(one.rows for one in fragments) + 1


def _not_activated(folder: Path, refused: dict[str, int], valid_count: int) -> CallerError:
    """Return the error of a build with invalid rows. It names the first, since their files are removed."""
    with pq.ParquetFile(min((folder / REFUSED_DIR).iterdir())) as file:
        [first] = next(file.iter_batches(1, columns=["id", "expr", "error"])).to_pylist()
    count = sum(refused.values())
    return CallerError(
        f"nothing was built, because {count:,} of {count + valid_count:,} subscriptions are refused; "
        f"the first: {first['error'].rstrip('.')}",
        seen=first["id"] or first["expr"],
        remedy="The active generation is unchanged. `pipeline prepare subscriptions` lists every error.",
        refused=refused,
    )


def _warning_summaries(fragments: Sequence[WrittenFile]) -> Iterator[str]:
    """Yield the first finding of each kind, with the number of such findings."""
    by_code: dict[str, list[list[Any]]] = {}
    for fragment in fragments:
        for code, found in (fragment.findings or {}).items():
            by_code.setdefault(code, []).append(found)
    for code, entries in sorted(by_code.items()):
        name, message, _ = min(entries)
        yield f"subscription {name!r}: {message} ({sum(count for *_, count in entries):,} in all) [{code}]"


@contextmanager
def _building(target: Location) -> Iterator[tuple[Path, Path]]:
    """Yield local folders for the generation's files and for the work; leave nothing after a failure."""
    try:
        with writing_into(target) as folder:
            (work := folder / WORK_DIR).mkdir()
            yield folder, work
            remove(work)
        remove(target / WORK_DIR)
    except BaseException:
        with suppress(Exception):
            remove(target)
        raise


@contextmanager
def _task_errors() -> Iterator[None]:
    try:
        yield
    except (PySparkException, Py4JError) as error:
        bad = bad_file(error)
        if bad is not None:
            raise CallerError(
                "a file cannot be read", seen=f"{bad.file}: {bad.cause}", remedy=LEAVE_OUT
            ) from error
        raise StoreError("Spark could not read the input or run a task", seen=root_cause(error)) from error


def _read_statistics(file: Location) -> bytes:
    if not file.is_file():
        raise StoreError(
            "there are no statistics", seen=str(file), remedy="Give the output of `pipeline statistics`."
        )
    with local_copy(file) as local:
        return to_bytes(read_frequencies(local).frequencies)


def _finish_generation(
    begun: LayoutGeneration, target: Location, limits: Limits, next_handle: int, reported: list[Report]
) -> LayoutGeneration:
    """Move the second stage's files to their final names and return the complete generation."""
    of_parts = [one for one in reported if "summary" in one]
    parts = tuple(PartInfo(*one) for one in _put_in_place(begun.folder, "part", of_parts))
    changes = tuple(
        ChangesInfo(*one) for one in _put_in_place(begun.folder, "changes", reported[len(parts) :])
    )
    count = sum(one.subscriptions for one in changes)
    facts = generations.facts_of(count, next_handle, limits, [one["summary"] for one in of_parts])
    facts |= {"sampled_events": of_parts[0]["sampled_events"], **begun.facts}
    origin = None if isinstance(target, Path) else str(target)
    return begun._replace(parts=parts, facts=facts, changes=changes, origin=origin)


def part_count_for(spark: SparkSession, size_bytes: int, part_bytes: int | None = None) -> int:
    """Return the number of parts for a catalogue of this size; `part_bytes` as for `build`."""
    bound = part_bytes or int(PART_SHARE_OF_MEMORY * executor_memory_bytes(spark))
    needed = LAYOUT_GROWTH * size_bytes
    return max(1, -int(-needed // bound))


def _tasks(placed: Sequence[Sequence[PlacedFragment]], inputs: LayoutInputs) -> list[Task]:
    """Return the second stage's tasks: parts first, then changes."""
    parts = [
        Task(partial(part_task, placed=part, inputs=inputs), [*(one.file for one in part), *inputs.samples])
        for part in placed
    ]
    changes = [Task(partial(changes_task, placed=one), [one.file]) for part in placed for one in part]
    return parts + changes


def _put_in_place(folder: Path, kind: str, reported: list[Report]) -> Iterator[tuple[str, int, int]]:
    """Move task outputs to their final names; yield their manifest entries."""
    for number, one in enumerate(reported):
        name = f"{kind}-{number:05d}.packed"
        put_in_place(folder / WORK_DIR / one["file"], folder / name)
        yield name, one["subscriptions"], one["size_bytes"]


def _keep_refused(folder: Path, refused: list[Report]) -> dict[str, int]:
    """Move the rejects files into the generation; return row counts by error code."""
    codes: Counter[str] = Counter()
    for number, one in enumerate(refused):
        (folder / REFUSED_DIR).mkdir(exist_ok=True)
        put_in_place(folder / WORK_DIR / one["file"], folder / REFUSED_DIR / f"part-{number:05d}.parquet")
        codes.update(one["codes"])
    return dict(codes)
