"""Finds the input at some paths and its format.

Spark does the listing, so its file systems, credentials, glob patterns and rules for hidden and uncommitted
files apply.
"""

import os
import posixpath
import re
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from pyspark.sql import SparkSession

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.bad_files import BadFile, bad_file, cause_of, plain_path
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob, has_scheme
from pubsub_cluster.readers.containers import TABLE_LOGS
from pubsub_cluster.readers.partitions import Partition, partition_of, table_root

FILE_FORMATS = ("parquet", "orc", "ndjson", "csv")
TABLE_FORMATS = ("delta", "iceberg", "hudi", "table")
"""A connector or, for ``table``, Spark's catalog decides which files count."""

NO_FILES = "no input files were found"
_SUFFIXES = {
    ".csv": "csv", ".tsv": "csv", ".ndjson": "ndjson", ".jsonl": "ndjson", ".json": "ndjson",
    ".parquet": "parquet", ".parq": "parquet", ".pq": "parquet", ".orc": "orc",
}  # fmt: skip
_COMPRESSED = re.compile(r"\.(gz|bz2|zstd?|snappy|lz4|deflate)$")
_NOT_DATA = (".md", ".txt", ".crc", ".tmp", ".yaml", ".yml", ".toml")
_ICEBERG_METADATA = re.compile(r"(.*)/metadata/[^/]+\.metadata\.json")
_REMOTE_FOLDERS_PROBED_MAX = 16
_IGNORED_SHOWN_MAX = 5


class Listing(NamedTuple):
    """The input of a job.

    Attributes
    ----------
    format : str
        One of `FILE_FORMATS` or `TABLE_FORMATS`.
    paths : tuple of str
        The given paths as Spark takes them, or table names.
    files : dict of str to Partition
        Sorted by path. Empty for a table format.
    ignored : tuple of str
        Files that are named as something else, such as a README among Parquet files.
    bad : tuple of BadFile
        Files that were found to be damaged.
    """

    format: str
    paths: tuple[str, ...]
    files: dict[str, Partition]
    ignored: tuple[str, ...] = ()
    bad: tuple[BadFile, ...] = ()

    @property
    def notes(self) -> list[str]:
        """A line about the ignored files, if there are any."""
        names = ", ".join(self.ignored[:_IGNORED_SHOWN_MAX])
        return [f"ignored {len(self.ignored):,} file(s) not named as {self.format}: {names}"] if names else []

    @property
    def places(self) -> tuple[str, ...]:
        """The paths that an output must stay clear of."""
        return () if self.format == "table" else (*self.paths, *self.files)

    def without(self, bad: Sequence[BadFile]) -> Listing:
        """Return the listing with some files marked as damaged."""
        gone = {one.file for one in bad}
        files = {file: partition for file, partition in self.files.items() if file not in gone}
        return self._replace(files=files, bad=(*self.bad, *bad))

    def check_readable(self) -> None:
        """Raise `CallerError` if every file is damaged."""
        if self.bad and not self.files:
            raise CallerError(
                f"none of the files can be read as {self.format}",
                seen=": ".join(self.bad[0]),
                remedy="Repair them, or name their format with --format.",
            )

    def file_numbers(self) -> dict[str, int]:
        """Number the files by path. Damaged ones count, so that a repair changes no other number."""
        return {file: at for at, file in enumerate(sorted([*self.files, *(one.file for one in self.bad)]))}


def list_input(spark: SparkSession, paths: Sequence[str], form: str | None = None) -> Listing:
    """List files, folders (at any depth) and glob patterns; the format is detected unless `form` gives it.

    Raises
    ------
    CallerError
        A path does not exist, there are no files, or their format is unclear.
    """
    if form not in (None, *FILE_FORMATS, *TABLE_FORMATS):
        raise CallerError("unknown input format", seen=form, limit=[*FILE_FORMATS, *TABLE_FORMATS])
    given = tuple(dict.fromkeys(paths if form == "table" else map(_normal, paths)))
    if form in TABLE_FORMATS:
        return Listing(form, given, {})
    patterns = tuple(escape_glob(path) if os.path.exists(path) else path for path in given)
    listed = _listed(spark, patterns)
    files: dict[str, Partition] = {}
    roots = set()
    for path, pattern in zip(given, patterns, strict=True):
        if path in listed:
            mine, root = {path}, posixpath.dirname(path)
        else:
            # Spark consults the commit log of a streaming sink only if its folder is the only path.
            mine, root = listed if len(given) == 1 else _listed(spark, [pattern]), _fixed_folder(pattern)
        roots.add(table_root(root))
        files |= partitions_of(mine, root)
    if tables := _tables(spark, roots, files):
        return _table_listing(given, tables)
    if not files:
        raise CallerError(NO_FILES, seen=list(paths))
    form = form or format_of(files)
    ignored = {file for file in files.keys() - set(given) if _is_foreign(file, form)}
    if len(ignored) == len(files):
        ignored = set()
    kept = {file: files[file] for file in sorted(files) if file not in ignored}
    return Listing(form, patterns, kept, tuple(sorted(ignored)))


def listing_of(files: Iterable[str], form: str, folder: str) -> Listing:
    """Return a listing of files that Spark has already found below a folder, as for a micro-batch."""
    return Listing(form, (), partitions_of(sorted(map(_normal, files)), _fixed_folder(_normal(folder))))


def partitions_of(files: Iterable[str], folder: str) -> dict[str, Partition]:
    """Return the partition of each file below a folder."""
    parents = {file: posixpath.dirname(file) for file in files}
    shared = {parent: partition_of(parent, table_root(folder)) for parent in set(parents.values())}
    return {file: shared[parent] for file, parent in parents.items()}


def named_formats(files: Iterable[str]) -> dict[str, str]:
    """Return the formats that the extensions indicate, each with one of its files."""
    return {form: file for file in files if (form := _SUFFIXES.get(_suffix(file)))}


def format_of(files: Iterable[str]) -> str:
    """Return the format that file names indicate; Parquet if none does, as for Hive's ``000000_0``."""
    examples = named_formats(files)
    forms = examples.keys() & {"parquet", "orc"} or set(examples) or {"parquet"}
    if len(forms) > 1:
        raise CallerError(
            "cannot infer a single format from the file names",
            seen=sorted(examples.values()),
            remedy="Choose one with --format or a glob pattern.",
        )
    return forms.pop()


def skipping_bad_files[R](listing: Listing, run: Callable[[Listing], R], may_skip_all: bool = False) -> R:
    """Run a job, and again without each file in which Spark meets damage.

    Spark's own ``ignoreCorruptFiles`` would drop rows without a report, also after a network error.
    """
    while True:
        if not may_skip_all:
            listing.check_readable()
        try:
            return run(listing)
        except Exception as error:
            found = bad_file(error)
            if found is None or found.file not in listing.files:
                raise
        listing = listing.without([found])


def _normal(path: str) -> str:
    text = re.sub(r"^file:/+", "/", absolute(path))
    return text if has_scheme(text) and text.count("/") <= 3 and text.endswith("/") else _tidy(text)


def _tidy(path: str) -> str:
    return path.rstrip("/") if has_scheme(path) else posixpath.normpath(path)


def _fixed_folder(pattern: str) -> str:
    """Return the folders of a pattern that come before its first wildcard."""
    wild = re.search(r"(?<!\\)[*?\[{]", pattern)
    fixed = posixpath.dirname(pattern[: wild.start()]) if wild else pattern
    return re.sub(r"\\(.)", r"\1", fixed).rstrip("/")


def _listed(spark: SparkSession, patterns: Sequence[str]) -> set[str]:
    try:
        found = spark.read.option("recursiveFileLookup", "true").text(list(patterns)).inputFiles()
    except Exception as error:
        if missing := re.search(r"Path does not exist: (.*?)\.?( SQLSTATE.*)?$", str(error), re.M):
            raise CallerError("the files cannot be found", seen=missing[1]) from None
        if re.search(r"No FileSystem for scheme|Class \S+FileSystem not found", str(error)):
            raise CallerError(
                "Spark has no connector for this storage",
                seen=cause_of(error),
                remedy="Add it to spark.jars.packages. For S3, that is hadoop-aws, with s3a:// paths.",
            ) from None
        raise
    return set(map(plain_path, found))


def _tables(spark: SparkSession, roots: set[str], files: dict[str, Partition]) -> dict[str, str]:
    """Return the format of each folder whose files are governed by a table's log."""
    folders = sorted(roots | set(map(table_root, set(map(posixpath.dirname, files)))), key=len)
    tables = {found[1]: "iceberg" for file in files if (found := _ICEBERG_METADATA.fullmatch(file))}
    probes_left = _REMOTE_FOLDERS_PROBED_MAX
    for folder in folders:
        is_local = os.path.isdir(folder)
        probes_left -= not is_local
        for log, form in TABLE_LOGS.items():
            place = f"{folder}/{log}"
            if os.path.isdir(place) if is_local else probes_left >= 0 and _exists(spark, place):
                tables[folder] = form
    return tables


def _exists(spark: SparkSession, path: str) -> bool:
    try:
        _listed(spark, [escape_glob(path)])
    except CallerError:
        return False
    return True


def _table_listing(paths: tuple[str, ...], tables: dict[str, str]) -> Listing:
    folder, form = min(tables.items())
    if any(tables.get(path.rstrip("/")) != form for path in paths):
        raise CallerError(
            f"the input has files of a table in {form} format, which may hold deleted rows",
            seen=folder,
            remedy="Give the table's own folder, without other kinds of input.",
        )
    return Listing(form, paths, {})


def _suffix(file: str) -> str:
    return posixpath.splitext(_COMPRESSED.sub("", file.lower()))[1]


def _is_foreign(file: str, form: str) -> bool:
    suffix = _suffix(file)
    if suffix == ".txt" and form in ("csv", "ndjson"):
        return False
    return suffix in _NOT_DATA or _SUFFIXES.get(suffix, form) != form
