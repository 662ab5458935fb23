"""The check before every write: an output must not overlap an input, and replaces only an earlier result.

Commands check their arguments before Spark starts. The functions that write check again, with the input files
that were actually found. Local paths are compared by inode, URIs by their text.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit
from weakref import WeakKeyDictionary

from pubsub_cluster.language.errors import CallerError
from pubsub_cluster.pipeline.io.paths import has_scheme, local_path
from pubsub_cluster.pipeline.output_kinds import (
    CHECKPOINT,
    COMPANIONS,
    REJECT_COLUMNS,
    SIGNATURES,
    STREAM,
    OutputKind,
)

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

Place = str | Path
_SIGNATURE_BYTES = 1 << 16
_declared_inputs: WeakKeyDictionary[DataFrame, list[Place]] = WeakKeyDictionary()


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

    Parameters
    ----------
    output : path or URI
    kind : OutputKind
    inputs : iterable of path, URI or None
        Everything that the job reads. None stands for an option that was not given.
    spark : SparkSession, optional
        Needed to look into an output that is not local.

    Raises
    ------
    CallerError
    """
    if has_scheme(output) and not kind.allows_uri:
        raise CallerError(
            "this output cannot be a URI", seen=str(output), remedy="Give a local or mounted folder."
        )
    _check_apart(output, [place for place in inputs if place is not None])
    if not kind.replaces:
        return
    if local_path(output) is not None:
        for folder in _readings(output):
            _check_local(Path(folder), kind)
    elif spark is not None:
        files = _remote_files(spark, str(output))
        _check_names(output, kind, files, {name.partition("/")[0] for name in files})


def check_stream_outputs(
    output: Place, checkpoint: Place, inputs: list[Place], spark: SparkSession | None = None
) -> None:
    """Check both folders of a stream as `check_output` does, and that they belong together."""
    check_output(output, STREAM, inputs)
    check_output(checkpoint, CHECKPOINT, inputs)
    for source in inputs:
        # Spark does not look into hidden folders.
        if _first_within(source, [output]) is not None and not Path(output).name.startswith(("_", ".")):
            raise CallerError(
                "the output of a stream is inside one of its inputs",
                seen=str(output),
                remedy=f"Nothing was written. Give an output outside {source}.",
            )
    if (folder := local_path(output)) is not None:
        names = [path.name for path in folder.glob("batch_id=*")]
    else:
        names = [] if spark is None else _remote_files(spark, str(output))
    # Spark logs the offsets of a micro-batch before anything of it is written.
    begun = _highest(r"(\d+)$", (path.name for path in Path(checkpoint).glob("offsets/*")))
    if (written := _highest(r"batch_id=(\d+)", names)) > begun:
        raise CallerError(
            "the output has micro-batches of another checkpoint",
            seen=f"{output}/batch_id={written}",
            remedy="Nothing was written. Give the checkpoint that wrote them, or a new output.",
        )


def _highest(pattern: str, names: Iterable[str]) -> int:
    return max((int(found[1]) for name in names if (found := re.match(pattern, name))), default=-1)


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


def _check_local(folder: Path, kind: OutputKind) -> None:
    if not folder.is_dir():
        # Spark would replace a file; the other writers fail on it by themselves.
        if kind.allows_uri and folder.exists():
            raise _not_a_result(folder)
        return
    entries = set(os.listdir(folder))
    for entry in sorted(entry for entry in entries if re.fullmatch(kind.replaces, entry)):
        files = (str(path.relative_to(folder)) for path in _regular_files(folder / entry))
        _check_names(folder, kind, files, entries)
        if entry in SIGNATURES:
            with (folder / entry).open("rb") as file:
                if not re.search(SIGNATURES[entry], file.read(_SIGNATURE_BYTES)):
                    raise _not_a_result(folder / entry)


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


def _remote_files(spark: SparkSession, uri: str) -> list[str]:
    """Return the files that Spark sees below a URI, relative to it."""
    from pyspark.errors import AnalysisException

    literal = re.sub(r"[\\*?\[\]{}]", r"\\\g<0>", uri)
    try:
        files = spark.read.option("recursiveFileLookup", "true").text(literal).inputFiles()
    except AnalysisException as error:
        if error.getCondition() != "PATH_NOT_FOUND":
            raise
        return []
    return [posixpath.relpath(unquote(urlsplit(file).path), urlsplit(uri).path or "/") for file in files]


def _check_names(output: Place, kind: OutputKind, files: Iterable[str], entries: set[str]) -> None:
    unproven = {entry for entry, companions in COMPANIONS.items() if not companions & entries}
    if REJECT_COLUMNS.keys() <= entries:
        found = _reject_columns(output)
        unproven |= {entry for entry, columns in REJECT_COLUMNS.items() if columns != found}
    for name in files:
        entry = name.partition("/")[0]
        is_alone = entry in unproven and "/_temporary/" not in name
        if re.fullmatch(kind.replaces, entry) and (is_alone or not re.fullmatch(kind.files, name)):
            raise _not_a_result(f"{output}/{name}")


def _reject_columns(output: Place) -> list[str]:
    """Return the columns of a local output's ``rejects`` table; none if it cannot be read."""
    import pyarrow.parquet as pq

    folder = local_path(output)
    part = None if folder is None else min(folder.glob("rejects/part-*.parquet"), default=None)
    try:
        return [] if part is None else list(pq.read_schema(part).names)
    except (OSError, ValueError):
        return []


def _not_a_result(path: Place) -> CallerError:
    return CallerError(
        "the output has a file that is not part of an earlier result",
        seen=str(path),
        remedy="Nothing was written. Give a new or empty folder, or move away what is there.",
    )
