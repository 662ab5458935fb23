"""The checks before every write: an output must not overlap an input, and replaces only an earlier result.

Commands check their arguments before Spark starts. The functions that write check again, with the input files
that were actually found. Local paths are compared by inode, URIs by their text.

The executors must also see the output. Otherwise each writes to its own disk, and Spark commits a table
without rows and reports success.
"""

from __future__ import annotations

import fnmatch
import os
import posixpath
import re
import uuid
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit
from weakref import WeakKeyDictionary

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.io.paths import escape_glob, local_path
from pubsub_cluster.pipeline.output_kinds import (
    COMPANIONS,
    REJECT_COLUMNS,
    SIGNATURES,
    UNCOMMITTED,
    OutputKind,
)
from pubsub_cluster.pipeline.spark.features import is_connect, is_local
from pubsub_cluster.pipeline.storage.files import Location, locate, locate_table, names_in
from pubsub_cluster.pipeline.storage.remote import ConnectPath

if TYPE_CHECKING:
    import pyarrow as pa
    from pyspark.sql import DataFrame, SparkSession

Place = str | Path
_SIGNATURE_BYTES = 1 << 16
_declared_inputs: WeakKeyDictionary[DataFrame, list[Place]] = WeakKeyDictionary()
SHARE_REMEDY = "Mount the folder at this path on every host, or give the output as a URI."
PROBE_TASKS_MAX = 64
CONNECT_PROBE_TASKS = 4
"""Spark Connect does not say how many cores there are."""


def with_inputs(frame: DataFrame, inputs: Iterable[Place]) -> DataFrame:
    """Record inputs of a DataFrame that Spark does not report, and return the DataFrame."""
    _declared_inputs[frame] = list(inputs)
    return frame


def inputs_of(frame: DataFrame | None) -> list[Place]:
    """Return the files and folders that a DataFrame is known to read."""
    if frame is None:
        return []
    reported = [] if frame.isStreaming else frame.inputFiles()
    return [*_declared_inputs.get(frame, ()), *map(unquote, reported)]


def check_output(
    output: Place, kind: OutputKind, inputs: Iterable[Place | None], spark: SparkSession | None = None
) -> None:
    """Refuse an output folder if writing to it could destroy anything but an earlier result.

    `inputs` has all that the job reads; None stands for an option that was not given. Only with `spark` does
    it look into an output that is not local. Raises `CallerError`.
    """
    sources = [place for place in inputs if place is not None]
    _check_apart(output, sources)
    if spark is None and local_path(output) is None:
        return
    folder = (locate_table if kind.has_tables else locate)(output, spark)
    if isinstance(folder, Path):
        for reading in _readings(output):
            _check_contents(Path(reading), kind)
        return
    if isinstance(folder, ConnectPath) and kind.has_files:
        raise folder.read_only()
    _check_apart(str(folder), sources)
    _check_contents(folder, kind)


def check_outside(output: Place, inputs: Iterable[Place]) -> None:
    """Refuse a stream's output inside an input, where it would be read as events."""
    for source in inputs:
        # Spark does not look into hidden folders.
        if _first_within(source, [output]) is not None and not Path(output).name.startswith(("_", ".")):
            raise CallerError(
                "the output of a stream is inside one of its inputs",
                seen=str(output),
                remedy=f"Nothing was written. Give an output outside {source}.",
            )


def _check_apart(output: Place, inputs: Iterable[Place]) -> None:
    if (source := _first_within(output, inputs)) is not None:
        raise CallerError(
            "the output is, contains or links to an input",
            seen=str(source),
            remedy=f"Nothing was written. Give another output than {output}, apart from all inputs.",
        )


def _first_within(folder: Place, places: Iterable[Place]) -> Place | None:
    """Return the first of `places` that is `folder` or lies below it."""
    identities = set(map(_identity, _readings(folder)))
    visited: set[PurePosixPath] = set()
    for place in places:
        for path in _readings(place):
            while path not in visited:
                if _identity(path) in identities:
                    return place
                visited.add(path)
                path = path.parent
    return None


def _readings(place: Place) -> set[PurePosixPath]:
    """Return what a place may mean: Spark removes ``..`` before following links, the system afterwards."""
    if (path := local_path(place)) is None:
        uri = urlsplit(re.sub(r"^s3[an]:", "s3:", str(place)))
        return {PurePosixPath(posixpath.normpath(f"{uri.scheme}:/{uri.netloc}/{uri.path}"))}
    plain = os.path.abspath(path)
    return set(map(PurePosixPath, (plain, *map(os.path.realpath, {plain, str(path)}))))


def _identity(path: PurePosixPath) -> object:
    if not path.is_absolute():  # a URI
        return path
    try:
        status = os.stat(path)
    except OSError:
        return path
    return (status.st_dev, status.st_ino) if status.st_ino else path


def _check_contents(folder: Location, kind: OutputKind) -> None:
    if isinstance(folder, Path):
        # Spark would replace a file; the other local writers fail on it by themselves.
        is_taken = kind.has_tables and folder.exists() and not folder.is_dir()
    else:
        is_taken = folder.is_file()
    if is_taken:
        raise _not_a_result(folder)
    entries = set(names_in(folder) if kind.replaces else ())
    for entry in sorted(entry for entry in entries if re.fullmatch(kind.replaces, entry)):
        path = folder / entry
        files = _regular_files(path) if isinstance(path, Path) else path.files()
        _check_names(folder, kind, (entry + str(file)[len(str(path)) :] for file in files), entries)
        if entry in SIGNATURES:
            head = _head(path)
            is_interrupted = not head and f"{entry}.part" in entries
            if not is_interrupted and not re.search(SIGNATURES[entry], head):
                raise _not_a_result(path)


def _head(path: Location) -> bytes:
    if not isinstance(path, Path):
        return path.read_bytes(_SIGNATURE_BYTES)
    with path.open("rb") as file:
        return file.read(_SIGNATURE_BYTES)


def _regular_files(path: Path) -> Iterator[Path]:
    """Yield the files at and below a path; refuse links and special files, which no job writes."""
    if path.is_symlink():
        raise _not_a_result(path)
    if path.is_dir():
        for child in path.iterdir():
            yield from _regular_files(child)
    elif path.is_file():
        yield path
    elif path.exists():
        raise _not_a_result(path)


def _check_names(output: Location, kind: OutputKind, files: Iterable[str], entries: set[str]) -> None:
    unproven = {entry for entry, companions in COMPANIONS.items() if not companions & entries}
    if REJECT_COLUMNS.keys() <= entries:
        found = _reject_columns(output)
        unproven |= {entry for entry, columns in REJECT_COLUMNS.items() if columns != found}
    for name in files:
        entry = name.partition("/")[0]
        is_alone = entry in unproven and not re.search(f"/{UNCOMMITTED}/", name)
        if re.fullmatch(kind.replaces, entry) and (is_alone or not re.fullmatch(kind.files, name)):
            raise _not_a_result(f"{output}/{name}")


def _reject_columns(output: Location) -> list[str]:
    """Return the columns of an output's ``rejects`` table; none if it cannot be read."""
    import pyarrow.parquet as pq

    parts = fnmatch.filter(names_in(output / "rejects"), "part-*.parquet")
    if not parts:
        return []
    part = output / "rejects" / parts[0]
    if not isinstance(part, Path):
        return part.spark.read.parquet(escape_glob(part)).columns
    try:
        return list(pq.read_schema(part).names)
    except OSError, ValueError:
        return []


def _not_a_result(path: str | Location) -> CallerError:
    return CallerError(
        "the output has a file that is not part of an earlier result",
        seen=str(path),
        remedy="Nothing was written. Give a new or empty folder, or move away what is there.",
    )


def check_shared(output: str | Path, spark: SparkSession) -> None:
    """Raise `StoreError` if executors do not see the folder that this process sees at `output`.

    Runs no job for a local master or a URI. Spark chooses where the tasks run, so one host among many may
    escape the check.
    """
    if is_local(spark) or not isinstance(folder := locate_table(output, spark), Path):
        return
    task_count = CONNECT_PROBE_TASKS if is_connect(spark) else spark.sparkContext.defaultParallelism
    task_count = min(task_count, PROBE_TASKS_MAX)
    existing = next(path for path in (folder, *folder.parents) if path.is_dir())
    # If this process is killed, the next job takes a folder of this name for part of an earlier result.
    marker = existing / f".spark-staging-{uuid.uuid4()}"
    with ExitStack() as cleanup:
        try:
            marker.mkdir()
        except OSError as error:
            raise StoreError(
                "the output folder cannot be written",
                seen=f"{existing}: {error.strerror}",
                remedy="Nothing was written. Give a folder that this user may write to, or a URI.",
            ) from None
        cleanup.callback(marker.rmdir)
        tasks = spark.range(0, task_count, 1, task_count)
        blind = tasks.mapInArrow(partial(_blind_tasks, str(marker)), tasks.schema).collect()
    if blind:
        raise StoreError(
            "an executor cannot see the output folder",
            seen=str(folder),
            remedy=f"Nothing was written. {SHARE_REMEDY}",
        )


def _blind_tasks(marker: str, numbers: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Yield the task's number if its host does not have the marker."""
    return (batch for batch in numbers if not os.path.isdir(marker))
