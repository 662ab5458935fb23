"""Paths on Spark's file systems, used on the driver with the session's settings and credentials."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self
from urllib.parse import unquote, urlsplit

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.io.paths import escape_glob
from pubsub_cluster.pipeline.spark.failures import root_cause

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

_COPY_BYTES = 1 << 16
_CONNECT_ROW_BYTES = 4 << 20
READ_ATTEMPTS_MAX = 20
_REPLACED = re.compile(r"RemoteFileChangedException|Status Code: 412")
"""How S3A reports that an object was replaced between opening and reading it."""


def _read_latest[T](read: Callable[[], T]) -> T:
    """Read again if a writer has replaced the file meanwhile, as a stream does with its records."""
    for _ in range(READ_ATTEMPTS_MAX - 1):
        try:
            return read()
        except StoreError as error:
            if not _REPLACED.search(str(error.seen)):
                raise
    return read()


@dataclass(frozen=True)
class RemotePath:
    """A URI, reached through Hadoop in the session's JVM.

    Methods raise `FileNotFoundError` and `FileExistsError` as `pathlib` does, and `StoreError` for any other
    failure, so that an outage is never taken for a missing file.
    """

    uri: str
    spark: SparkSession = field(compare=False, repr=False)

    def __str__(self) -> str:
        return self.uri

    def __truediv__(self, name: str) -> Self:
        return replace(self, uri=posixpath.join(self.uri, name))

    @property
    def name(self) -> str:
        """The last component."""
        return posixpath.basename(self.uri)

    @property
    def parent(self) -> Self:
        """The folder that contains this path."""
        return replace(self, uri=posixpath.dirname(self.uri))

    def is_file(self) -> bool:
        """Return whether this exists and is not a folder."""
        with self._opened() as (system, path):
            return bool(system.isFile(path))

    def exists(self) -> bool:
        """Return whether this is a file or a folder."""
        with self._opened() as (system, path):
            return bool(system.exists(path))

    def size_bytes(self) -> int:
        """Return the size of this file."""
        with self._opened() as (system, path):
            return int(system.getFileStatus(path).getLen())

    def names(self) -> list[str]:
        """Return the entries of this folder."""
        with self._opened() as (system, path):
            return [status.getPath().getName() for status in system.listStatus(path)]

    def files(self) -> Iterator[Self]:
        """Yield the files at and below this path."""
        with self._opened() as (system, path):
            prefix = path.toUri().getPath()
            found = system.listFiles(path, True)
            while found.hasNext():
                yield replace(self, uri=self.uri + found.next().getPath().toUri().getPath()[len(prefix) :])

    def read_bytes(self, size_max: int = -1) -> bytes:
        """Return the content of a small file, or the beginning of any."""
        return _read_latest(lambda: self._read_once(size_max))

    def _read_once(self, size_max: int) -> bytes:
        commons = self._jvm().org.apache.commons.io
        with self._opened() as (system, path):
            stream = system.open(path)
            try:
                return bytes(commons.IOUtils.toByteArray(commons.input.BoundedInputStream(stream, size_max)))
            finally:
                stream.close()

    def write_bytes(self, content: bytes, overwrite: bool = True) -> None:
        """Write a small file. Only object stores do that atomically."""
        with self._opened() as (system, path):
            stream = system.create(path, overwrite)
            try:
                stream.write(content)
            finally:
                stream.close()

    def download(self, target: Path) -> None:
        """Copy this file or folder to a local one."""
        with self._opened() as (system, path):
            system.copyToLocalFile(False, path, self._path(f"file://{target}"), True)

    def upload(self, source: Path) -> None:
        """Copy a local file to this one."""
        with self._opened() as (system, path):
            # Not copyFromLocalFile: for that S3A uses a second client, which fails on some S3 servers.
            jvm = self._jvm()
            streams = jvm.java.io.FileInputStream(str(source)), system.create(path, True)
            jvm.org.apache.hadoop.io.IOUtils.copyBytes(*streams, _COPY_BYTES, True)

    def move(self, target: str) -> None:
        """Move this file or folder to a URI on the same file system. Not atomic."""
        with self._opened() as (system, path):
            if not system.rename(path, self._path(target)):
                raise self._failed(f"it cannot be moved to {target}")

    def remove(self) -> None:
        """Delete this file or folder, if it exists."""
        with self._opened() as (system, path):
            if not system.delete(path, True) and system.exists(path):
                raise self._failed("it cannot be deleted")

    def _jvm(self) -> Any:
        return self.spark._jvm

    def _path(self, uri: str) -> Any:
        return getattr(self._jvm(), "org.apache.hadoop.fs.Path")(uri)

    @contextmanager
    def _opened(self) -> Iterator[tuple[Any, Any]]:
        from py4j.protocol import Py4JJavaError
        from pyspark.errors import PySparkException

        try:
            path = self._path(self.uri)
            yield path.getFileSystem(self.spark._jsparkSession.sessionState().newHadoopConf()), path
        except Py4JJavaError as error:
            kind = error.java_exception.getClass().getSimpleName()
            if kind == "FileNotFoundException":
                raise FileNotFoundError(self.uri) from None
            if kind == "FileAlreadyExistsException":
                raise FileExistsError(self.uri) from None
            raise self._failed(root_cause(error)) from None
        except PySparkException as error:
            raise self._failed(root_cause(error)) from None

    def _failed(self, cause: str) -> StoreError:
        return StoreError(
            f"Spark cannot access {self.uri}",
            seen=cause,
            remedy="Check the URI, and that Spark has the connector and the credentials for it.",
        )


class ConnectPath(RemotePath):
    """A URI under Spark Connect: read through DataFrames, which omit hidden files, and never written."""

    def is_file(self) -> bool:
        """Return whether this exists and is not a folder."""
        try:
            return self in self.files()
        except FileNotFoundError:
            return False

    def names(self) -> list[str]:
        """Return the entries of this folder that contain a visible file."""
        return list({file.uri[len(self.uri) :].lstrip("/").partition("/")[0] for file in self.files()})

    def files(self) -> Iterator[Self]:
        """Yield the visible files at and below this path."""
        prefix = urlsplit(self.uri).path
        for file in self._table().inputFiles():
            yield replace(self, uri=self.uri + unquote(urlsplit(file).path)[len(prefix) :])

    def read_bytes(self, size_max: int = -1) -> bytes:
        """Return the content of a small file, or its beginning."""
        return b"".join(self._chunks())[: None if size_max < 0 else size_max]

    def download(self, target: Path) -> None:
        """Copy this file, of at most 2 GB, to a local one."""
        with target.open("wb") as file:
            file.writelines(self._chunks())

    def _chunks(self) -> Iterator[bytes]:
        size = _CONNECT_ROW_BYTES  # gRPC limits the size of a row
        chunks = f"explode(transform(sequence(1, int(length), {size}), i -> substring(content, i, {size})))"
        return (row[0] for row in self._table().selectExpr(chunks).toLocalIterator())

    def _table(self) -> DataFrame:
        from pyspark.errors import PySparkException

        table = self.spark.read.load(escape_glob(self), "binaryFile", recursiveFileLookup=True)
        try:
            _ = table.schema
        except PySparkException as error:
            if error.getCondition() == "PATH_NOT_FOUND":
                raise FileNotFoundError(self.uri) from None
            raise self._failed(root_cause(error)) from None
        return table

    def _jvm(self) -> Any:
        raise self.read_only()

    def read_only(self) -> CallerError:
        """Return the error for an attempt to write."""
        return CallerError(
            "Spark Connect can write only tables to a URI",
            seen=self.uri,
            remedy="Run this step with spark-submit, or give a mounted folder.",
        )
