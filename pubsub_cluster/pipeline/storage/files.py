"""The driver's file operations, alike for local paths and URIs."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob, has_scheme, local_path
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.remote import ConnectPath, RemotePath
from pubsub_cluster.protocol.paths import make_directory
from pubsub_cluster.system.syncing import Syncer

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import StructType

Location = Path | RemotePath
WRITTEN_BACK_S = 3_600
"""Older files are not synced, since a table may have very many. Linux writes them back after 30 s."""


def locate(path: str | Path, spark: SparkSession | None) -> Location:
    """Return the location of a path or URI; a path without a scheme is on this machine."""
    if (local := local_path(path)) is not None:
        return local
    if isinstance(path, Path):
        raise CallerError(
            "pathlib.Path cannot hold a URI, because it merges the slashes",
            seen=str(path),
            remedy="Pass the URI as a string.",
        )
    if spark is None:
        raise CallerError("a URI needs a Spark session", seen=path, remedy="Start a session first.")
    uri = re.sub(r"(?<=[^:/])/+$", "", path)
    if re.fullmatch(r"[^/]+//[^/]+", uri):  # without a path, Hadoop would take the user's home folder
        uri += "/"
    return (ConnectPath if is_connect(spark) else RemotePath)(uri, spark)


def locate_table(path: str | Path, spark: SparkSession | None) -> Location:
    """Return where Spark itself writes a path: without a scheme, on its default file system."""
    if spark is not None and not has_scheme(path) and not is_connect(spark):
        default = spark._jsparkSession.sessionState().newHadoopConf().get("fs.defaultFS")
        if not default.startswith("file:"):
            return locate(default.removesuffix("/") + absolute(path), spark)
    return locate(path, spark)


def spark_path(place: Location) -> str:
    """Return a location for Spark, whose default file system may not be the local one."""
    return f"file:{place}" if isinstance(place, Path) else str(place)


def read_own(spark: SparkSession, columns: StructType | str, *places: Location) -> DataFrame:
    """Read Parquet tables that a job has written for itself. The session must not skip any of their files."""
    reader = spark.read.options(ignoreCorruptFiles=False, ignoreMissingFiles=False).schema(columns)
    # Hadoop's own checksums are hidden files, which a copy may lack.
    reader = reader.option("parquet.page.verify-checksum.enabled", True)
    return reader.parquet(*[escape_glob(spark_path(one)) for one in places])


def names_in(folder: Location) -> list[str]:
    """Return the sorted entries of a folder; none if it does not exist."""
    try:
        return sorted(os.listdir(folder) if isinstance(folder, Path) else folder.names())
    except FileNotFoundError, NotADirectoryError:
        return []


def table_size_bytes(folder: Location) -> int:
    """Return the size of the data files that Spark has written into a folder; 0 if it does not exist."""
    files = [folder / name for name in names_in(folder) if name.startswith("part-")]
    return sum(one.stat().st_size if isinstance(one, Path) else one.size_bytes() for one in files)


def syncer(
    folder: Location, top: Location | None = None, left_out: Collection[str] = ()
) -> Callable[[], None]:
    """Return a function that makes durable what Spark has added to a folder; see `Syncer`.

    Hadoop never syncs a local file, nor its hidden checksums, without which it may be unreadable. Other
    stores have taken a file over once it is closed.
    """
    if not isinstance(folder, Path):
        return _do_nothing
    return Syncer(folder, top if isinstance(top, Path) else None, left_out, WRITTEN_BACK_S).sync


def _do_nothing() -> None:
    return


def highest_number(folder: Location, pattern: str, default: int = -1) -> int:
    """Return the highest number that the group of `pattern` finds among the entries of a folder."""
    found = (re.fullmatch(pattern, name) for name in names_in(folder))
    return max((int(one[1]) for one in found if one), default=default)


def remove(path: Location) -> None:
    """Delete a file or folder, if it exists."""
    if isinstance(path, RemotePath):
        path.remove()
    elif path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def move(source: Location, target: Location) -> None:
    """Move a file or folder to a free name on the same file system."""
    if isinstance(source, RemotePath):
        source.move(str(target))
    else:
        source.rename(str(target))


def create(path: Location, content: bytes) -> None:
    """Write a small file, or raise `FileExistsError`."""
    if isinstance(path, RemotePath):
        path.write_bytes(content, overwrite=False)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("xb") as file:
        file.write(content)
    syncer(path.parent)()


def store_json(path: Location, body: dict[str, Any]) -> None:
    """Replace a small JSON file so that `load_json` finds the old or the new content, even after a crash.

    Object stores have no atomic rename and HDFS has no atomic overwrite. So a complete copy exists for as
    long as the file itself may be incomplete.
    """
    from pubsub_cluster.storage.layout_folder import write_json

    if isinstance(path, Path):
        make_directory(path.parent)
        write_json(path, body)
        return
    copy = path.parent / f"{path.name}.part"
    for target in (copy, path):
        target.write_bytes(orjson.dumps(body, option=orjson.OPT_INDENT_2))
    copy.remove()


def load_json(path: Location) -> Any:
    """Read a file of `store_json`; raises `FileNotFoundError`, or `ValueError` if it is damaged."""
    with contextlib.suppress(ValueError):
        return orjson.loads(path.read_bytes())
    with contextlib.suppress(FileNotFoundError, ValueError):
        return orjson.loads((path.parent / f"{path.name}.part").read_bytes())
    return orjson.loads(path.read_bytes())  # the writer may have finished meanwhile


@contextlib.contextmanager
def scratch_folder() -> Iterator[Path]:
    """Yield a local temporary folder."""
    with tempfile.TemporaryDirectory(prefix="pubsub-cluster-") as folder:
        yield Path(folder)


@contextlib.contextmanager
def local_copy(path: Location) -> Iterator[Path]:
    """Yield a file or folder at a local path, for reading."""
    if isinstance(path, Path):
        yield path
        return
    with scratch_folder() as scratch:
        path.download(scratch / path.name)
        yield scratch / path.name


@contextlib.contextmanager
def writing_into(folder: Location) -> Iterator[Path]:
    """Yield a local folder whose files are in `folder` when the block has completed."""
    if isinstance(folder, Path):
        folder.mkdir(parents=True, exist_ok=True)
        yield folder
        return
    with scratch_folder() as scratch:
        yield scratch
        for file in filter(Path.is_file, scratch.rglob("*")):
            (folder / str(file.relative_to(scratch))).upload(file)
