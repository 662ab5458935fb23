"""Reads subscriptions as rows, from prepared tables or from text files in the ``load`` format.

An unparsable line becomes a row carrying its error and is rejected like any other invalid row. A line without
an id gets a digest of its bytes as id, so the second of two identical lines is rejected as a duplicate.
"""

from __future__ import annotations

import hashlib
import io
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path, PurePath
from typing import Any

import msgspec
import pyarrow as pa
from py4j.protocol import Py4JError
from pyspark.errors import PySparkException
from pyspark.sql import Column, DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.language.dialects.exports import RULE_LIST
from pubsub_cluster.language.record import record_of
from pubsub_cluster.pipeline.building.fragments import COLUMNS
from pubsub_cluster.pipeline.io.bad_files import LEAVE_OUT, bad_file
from pubsub_cluster.pipeline.io.enabled_column import with_boolean_enabled
from pubsub_cluster.pipeline.io.paths import absolute, local_path
from pubsub_cluster.pipeline.io.records import (
    columns_of,
    with_integer_bounds,
    with_json_metadata,
    with_json_queue,
    with_standard_names,
)
from pubsub_cluster.pipeline.io.rule_columns import lookalike_notes, marked_as_own, read_columns
from pubsub_cluster.pipeline.io.search_cells import CELL_KEY
from pubsub_cluster.pipeline.prepare.rule_documents import DOCUMENT_NAME, EXPORT_START
from pubsub_cluster.pipeline.rule_files import (
    PARQUET_ENDINGS,
    FileContents,
    RuleFiles,
    is_backup,
    is_parquet_table,
    read_backup,
    read_files,
    visible_files,
)
from pubsub_cluster.pipeline.storage.files import local_copy, locate
from pubsub_cluster.pipeline.storage.remote import escape_existing
from pubsub_cluster.protocol.subscription_lines import read_item
from pubsub_cluster.readers import BadLine, SubscriptionReader
from pubsub_cluster.readers.blocks import Note, OnNote
from pubsub_cluster.readers.formats.json_text import is_documents
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.rules.parameters import Parameters

LINE_ENDINGS = (".ndjson", ".jsonl", ".json", ".txt")
COMPRESSED_ENDINGS = (".gz", ".bz2", ".zst")
SPARK_TYPES = {pa.string(): "string", pa.int64(): "long", pa.bool_(): "boolean"}
LINE_COLUMNS = {name: kind for name, kind in COLUMNS.items() if name != "handle"}
DIGEST_BYTES = 12
_LINE_TYPES = ", ".join(f"{name} {SPARK_TYPES[kind]}" for name, kind in LINE_COLUMNS.items())
_HEAD_LINES, _HEAD_WIDTH = 4, 4_096
_ANY_SIZE = Limits(name_size_bytes_max=1 << 30, metadata_size_bytes_max=1 << 30)  # the build checks its own


def read_subscriptions(
    spark: SparkSession,
    paths: Sequence[str],
    owner: str | None = None,
    dialect: str | None = None,
    on_note: OnNote | None = None,
    parameters: Mapping[str, Any] | None = None,
    *,
    name: str | None = None,
    owner_from_id: bool = False,
    encoding: str | None = None,
) -> DataFrame:
    """Read subscriptions, adding the source file of each.

    Parameters
    ----------
    spark : SparkSession
    paths : sequence of str
        Read as text if the name ends in one of `LINE_ENDINGS` (optionally compressed), as YAML if it
        says so, and otherwise as Parquet. A local rule folder, rule file of another kind or backup is read
        on the driver, as by ``apply``.
    owner, dialect : str, optional
        For subscriptions that name none.
    on_note : callable, optional
        As for `Reader`; it is told of exported rules that are left out.
    parameters : mapping, optional
        For templates, as for `ReadOptions`.
    name, owner_from_id : optional
        As for `RuleFiles`. With either, all files but Parquet tables are read on the driver.
    encoding : str, optional
        As for `ReadOptions`; it has the same effect on where files are read.

    Raises
    ------
    CallerError
        There is no such file, or it cannot be read.
    """
    found: DataFrame | None = None
    values, options = Parameters(parameters), ReadOptions(encoding=encoding)
    has_options = name or owner_from_id or encoding
    for path in map(absolute, paths):
        with reading_errors(path):
            if needs_driver(path) or (has_options and not is_parquet_table(locate(path, spark))):
                rows = _on_driver(
                    spark, RuleFiles(path, name, owner_from_id, dialect), on_note, values, options
                )
                rows = rows if len(paths) == 1 else rows.drop("handle")  # the other files have none
            elif DOCUMENT_NAME.fullmatch(path) or (is_line_file(path) and _has_documents(spark, path)):
                rows = _documents(spark, path, dialect, on_note, values)
            elif not is_line_file(path):
                rows = _table(spark, path, dialect)
            else:
                rows = _lines(spark, path, dialect)
            _ = rows.schema  # force analysis, which Spark Connect defers
        found = rows if found is None else found.unionByName(rows, allowMissingColumns=True)
    if found is None:
        raise CallerError("no subscription file was given", remedy="Pass at least one path.")
    for note in values.unused_notes():
        _report(note, on_note)
    found = marked_as_own(found)
    if owner is None and not owner_from_id:
        return found
    known = F.col("owner") if "owner" in found.columns else F.lit(None)
    default = F.col("id").cast("string") if owner_from_id and "id" in found.columns else F.lit(owner)
    return found.withColumn("owner", F.coalesce(known, default))


@contextmanager
def reading_errors(path: str) -> Iterator[None]:
    """Turn Spark's errors for a path of subscriptions into `CallerError`."""
    try:
        yield
    except (PySparkException, Py4JError) as error:
        bad = bad_file(error)
        raise CallerError(
            "the subscriptions cannot be read",
            seen=str(error).partition("\n")[0] if bad is None else f"{bad.file}: {bad.cause}",
            remedy=_remedy(path, bad is not None),
            path=path,
        ) from None


def _remedy(path: str, has_bad_file: bool) -> str:
    """Return the remedy for an unreadable path; unknown extensions were read as Parquet."""
    if not is_line_file(path) and PurePath(path).suffix not in ("", ".parquet"):
        lines, compressed = (", ".join(endings) for endings in (LINE_ENDINGS, COMPRESSED_ENDINGS))
        return f"Text files must end in {lines} (optionally {compressed}); others are read as Parquet."
    return LEAVE_OUT if has_bad_file else ""


def is_line_file(path: str) -> bool:
    """Return whether the file name indicates one subscription per line."""
    for ending in COMPRESSED_ENDINGS:
        path = path.removesuffix(ending)
    return path.endswith(LINE_ENDINGS)


def needs_driver(path: str) -> bool:
    """Return whether a path is a local backup, or a rule folder or file that Spark's readers do not take."""
    local = local_path(path)
    if local is None or is_backup(local):
        return local is not None
    if is_line_file(path) or DOCUMENT_NAME.fullmatch(path):
        return False
    files = [local] if local.is_file() else [local / file for file in visible_files(local)]
    return bool(files) and not any(map(_is_parquet, files))


def _is_parquet(file: Path) -> bool:
    with file.open("rb") as opened:
        return file.name.endswith(PARQUET_ENDINGS) or opened.read(4) == b"PAR1"


def _on_driver(
    spark: SparkSession,
    files: RuleFiles,
    on_note: OnNote | None,
    parameters: Parameters,
    options: ReadOptions,
) -> DataFrame:
    with local_copy(locate(files.path, spark)) as local:
        if is_backup(local):
            rows, columns = read_backup(local).rows, COLUMNS
        else:
            found = read_files(local, files, parameters, options)
            rows, columns = rows_of_files(found), LINE_COLUMNS
            for note in found.notes:
                _report(note, on_note)
            if not rows:  # an empty generation would go live
                raise CallerError(
                    "no rules were found", seen=str(files.path), remedy="Give a path with rules."
                )
    types = ", ".join(f"{name} {SPARK_TYPES[kind]}" for name, kind in columns.items())
    return spark.createDataFrame([tuple(map(row.get, columns)) for row in rows], types)


def rows_of_files(found: FileContents) -> list[dict[str, Any]]:
    """Return the rules of files as rows, after one with the error of each record that was not read."""
    rows = [
        _refused_row(f"record {bad.line}" if bad.line else "the file", bad.path, bad.error)
        for bad in found.bad
    ]
    return rows + [row_of_line(msgspec.json.encode(item), path) for path, _, item in found.items]


def parquet_table(spark: SparkSession, path: str) -> DataFrame:
    """Return a table of subscriptions with all its columns."""
    # By default Spark takes the columns from one file, and would ignore a window that only the others have.
    return with_standard_names(spark.read.option("mergeSchema", "true").parquet(escape_existing(path)))


def _table(spark: SparkSession, path: str, dialect: str | None) -> DataFrame:
    stored = parquet_table(spark, path)
    for text in lookalike_notes(stored.columns):
        warn(text, PubSubWarning)
    known = read_columns(stored).withColumn("file", F.col("_metadata.file_path"))
    return standard_table(known, dialect)


def _report(note: Note, on_note: OnNote | None) -> None:
    if on_note is None:
        warnings.warn(str(note), stacklevel=3)
    else:
        on_note(note)


def standard_table(table: DataFrame, dialect: str | None = None) -> DataFrame:
    """Convert the `read_columns` of a table to the forms that `COLUMNS` can hold."""
    table = with_json_queue(with_json_metadata(table))
    return with_integer_bounds(with_boolean_enabled(with_dialect(table, dialect)))


def with_dialect(table: DataFrame, default: str | None = None) -> DataFrame:
    """Wrap each ``expr`` and ``clear_when`` in the dialect that its row names, or else in `default`."""
    if "expr" not in table.columns or (default is None and "dialect" not in table.columns):
        return table
    named = (
        F.nullif(F.col("dialect").cast("string"), F.lit("")) if "dialect" in table.columns else F.lit(None)
    )
    dialect = F.coalesce(named, F.lit(default))
    if "clear_when" in table.columns:
        text = F.col("clear_when").cast("string")
        table = table.withColumn("clear_when", F.when(text.rlike(r"\S"), _wrapped(text, dialect)))
    return table.withColumn("expr", _wrapped(F.col("expr"), dialect)).drop("dialect")


def _wrapped(text: Column, dialect: Column) -> Column:
    wrapped = F.to_json(F.struct(dialect.alias("dialect"), text.alias("filter")))
    may_be_json = (dialect == "search") & text.rlike(r"^\s*\{") & text.contains('"text"')
    wrapped = F.when(may_be_json, F.to_json(F.struct(text.alias(CELL_KEY)))).otherwise(wrapped)
    is_bare = dialect.isNotNull() & ~text.startswith('{"dialect":"')
    return F.when(is_bare, wrapped).otherwise(text)


def _has_documents(spark: SparkSession, path: str) -> bool:
    """Return whether a file is JSON that cannot be split into lines."""
    if ".json" not in PurePath(path).suffixes:
        return False
    lines = (
        spark.read.text(escape_existing(path)).select(F.substring("value", 1, _HEAD_WIDTH)).take(_HEAD_LINES)
    )
    head = "\n".join(line[0] for line in lines).encode()
    is_utf16 = b"\0" in head  # as Windows PowerShell saves a command's output
    is_export = RULE_LIST.match(head) or (len(lines) == 1 and EXPORT_START.match(head))
    return is_utf16 or is_documents(head) or bool(is_export)


def _documents(
    spark: SparkSession, path: str, dialect: str | None, on_note: OnNote | None, parameters: Parameters
) -> DataFrame:
    """Read JSON documents, such as exported rules, on the driver."""
    rows: list[dict[str, Any]] = []

    def on_bad(bad: BadLine) -> None:
        rows.append(_refused_row(f"record {bad.line}", bad.path, bad.error))

    for name, content in (
        spark.read.format("binaryFile").load(escape_existing(path)).select("path", "content").collect()
    ):
        file = io.BytesIO(content)
        file.name = name
        reader = SubscriptionReader(
            file, on_bad=on_bad, on_note=on_note, dialect=dialect, shared_parameters=parameters
        )
        for _, _, item in reader.items():
            rows.append(row_of_line(msgspec.json.encode(item), name))
    return spark.createDataFrame([tuple(map(row.get, LINE_COLUMNS)) for row in rows], _LINE_TYPES)


def _lines(spark: SparkSession, path: str, dialect: str | None) -> DataFrame:
    lines = spark.read.text(escape_existing(path)).select(
        F.col("value").cast("binary"), F.col("_metadata.file_path")
    )

    def rows(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        return (rows_of_lines(batch, dialect) for batch in batches)

    return lines.mapInArrow(rows, _LINE_TYPES)


def rows_of_lines(batch: pa.RecordBatch, dialect: str | None = None) -> pa.RecordBatch:
    """Return lines (bytes, and the file of each) as rows of `LINE_COLUMNS`; empty ones are left out."""
    lines, files = batch.column(0).to_pylist(), batch.column(1).to_pylist()
    found = [
        row for line, file in zip(lines, files, strict=True) if (row := row_of_line(line, file, dialect))
    ]
    arrays = [pa.array([row.get(name) for row in found], kind) for name, kind in LINE_COLUMNS.items()]
    return pa.RecordBatch.from_arrays(arrays, names=list(LINE_COLUMNS))


def row_of_line(line: bytes, file: str | None = None, dialect: str | None = None) -> dict[str, Any]:
    """Parse a line into a row, which has the error of an invalid line and is empty for a skipped one."""
    try:
        item = read_item(line, None, dialect=dialect)
        return {} if item is None else {**_row_of_item(item, line), "file": file}
    except PubSubError as error:
        return _refused_row(line.decode(errors="replace"), file, error)


def _refused_row(text: str, file: str | None, error: PubSubError) -> dict[str, Any]:
    return {"expr": text, "file": file, "error": str(error), "code": error.code}


def _row_of_item(item: dict[str, Any], line: bytes) -> dict[str, Any]:
    row = columns_of(record_of(item, _ANY_SIZE))
    row["owner"] = item.get("owner")  # null, so that the caller's default applies
    row["expr"] = msgspec.json.encode(item["expr"]).decode()
    if row["id"] is None:
        row["id"] = hashlib.blake2b(line.strip(), digest_size=DIGEST_BYTES).hexdigest()
    return row
