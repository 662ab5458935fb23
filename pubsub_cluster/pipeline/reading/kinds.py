"""Decides what a path of rules holds. Commands use this before they import Spark."""

from __future__ import annotations

import enum
import re
from collections.abc import Sequence
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from pubsub_cluster.language.dialects.exports import RULE_LIST
from pubsub_cluster.pipeline.io.bad_files import plain_path
from pubsub_cluster.pipeline.io.paths import escape_existing, escape_glob
from pubsub_cluster.pipeline.storage.files import Location, locate, names_in
from pubsub_cluster.readers.formats.json_text import is_documents
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX
from pubsub_cluster.storage.packed_file import MAGIC

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

LINE_ENDINGS = (".ndjson", ".jsonl", ".json", ".txt")
COMPRESSED_ENDINGS = (".gz", ".bz2", ".zst")
DOCUMENT_NAME = re.compile(r".*\.(ya?ml|template)(\.(gz|bz2|zstd?))?", re.IGNORECASE)
_PARQUET_ENDINGS = (".parquet", ".parq", ".pq")
_EXPORT_START = re.compile(rb'\s*\{\s*"([A-Z]|format_version")')
_HEAD_LINES, _HEAD_SIZE = 4, 4_096


class Kind(enum.Enum):
    """How a path is read."""

    DELTA = enum.auto()
    PARQUET = enum.auto()
    TEXT = enum.auto()  # lines, which executors read, or else documents
    APPLIED = enum.auto()  # a backup, rule folder or rule file, which the driver reads as `apply` does


def kind_of(path: str, spark: SparkSession | None, as_applied: bool) -> Kind:
    """Return the kind of a path. With `as_applied`, only tables are left to Spark's readers."""
    place = locate(path, spark)
    if "_delta_log" in names_in(place):
        return Kind.DELTA
    if as_applied:
        files = _visible_files(place)
        is_table = files and all(file.name.endswith(_PARQUET_ENDINGS) for file in files)
        return Kind.PARQUET if is_table else Kind.APPLIED
    if isinstance(place, Path) and is_backup(place):
        return Kind.APPLIED
    if is_line_file(path) or DOCUMENT_NAME.fullmatch(path):
        return Kind.TEXT
    local = _visible_files(place) if isinstance(place, Path) else []
    return Kind.APPLIED if local and not any(_is_parquet(Path(file)) for file in local) else Kind.PARQUET


def is_backup(path: Path) -> bool:
    """Return whether a file starts like a cluster's backup or a saved engine."""
    return path.is_file() and _starts_with(path, MAGIC)


def is_line_file(path: str) -> bool:
    """Return whether the file name indicates one subscription per line."""
    for ending in COMPRESSED_ENDINGS:
        path = path.removesuffix(ending)
    return path.endswith(LINE_ENDINGS)


def has_documents(spark: SparkSession, path: str) -> bool:
    """Return whether a `TEXT` file or pattern cannot be split into lines: YAML, templates, JSON documents."""
    if (is_named := bool(DOCUMENT_NAME.fullmatch(path))) or ".json" not in PurePath(path).suffixes:
        return is_named
    lines = spark.read.text(escape_existing(path)).selectExpr(f"substring(value, 1, {_HEAD_SIZE})")
    return _starts_documents("\n".join(line[0] for line in lines.take(_HEAD_LINES)).encode())


def document_files(spark: SparkSession, files: Sequence[str]) -> list[str]:
    """Return those of many files that have documents. `has_documents` would take a job for each."""
    found = list(filter(DOCUMENT_NAME.fullmatch, files))
    if candidates := [escape_glob(file) for file in files if file.lower().endswith(".json")]:
        whole = spark.read.load(candidates, "binaryFile", recursiveFileLookup=True)
        small = whole.where(f"length <= {LINE_SIZE_BYTES_MAX}")
        heads = small.selectExpr("path", f"substring(content, 1, {_HEAD_SIZE})").toLocalIterator()
        found += [plain_path(path) for path, head in heads if _starts_documents(bytes(head))]
    return sorted(found)


def _starts_documents(head: bytes) -> bool:
    head = head.removeprefix(b"\xef\xbb\xbf")
    is_utf16 = b"\0" in head  # as Windows PowerShell saves a command's output
    is_export = RULE_LIST.match(head) or (b"\n" not in head.rstrip() and _EXPORT_START.match(head))
    return is_utf16 or is_documents(head) or bool(is_export)


def _visible_files(place: Location) -> list[PurePath]:
    """Return the files at or below a path that Spark would read."""
    if place.is_file():
        return [PurePath(str(place))]
    files = filter(Path.is_file, place.rglob("*")) if isinstance(place, Path) else place.files()
    return [PurePath(text) for text in map(str, files) if not _is_hidden(text.removeprefix(str(place)))]


def _is_hidden(relative: str) -> bool:
    return any(part.startswith(("_", ".")) for part in relative.split("/"))


def _is_parquet(file: Path) -> bool:
    return file.name.endswith(_PARQUET_ENDINGS) or _starts_with(file, b"PAR1")


def _starts_with(path: Path, magic: bytes) -> bool:
    with path.open("rb") as file:
        return file.read(len(magic)) == magic
