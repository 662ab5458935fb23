"""The Spark job that validates, normalises and deduplicates subscriptions.

Lines use the ``load`` format (`protocol.subscription_lines`) and the cluster's validation. For duplicate ids
the first in file and line order is kept, or the last with `replace`, as ``load`` does. A missing id defaults
to the file name and line number. Files that have no line per rule, such as YAML, are read on the driver.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
from pyspark.sql import DataFrame, Observation, SparkSession, Window
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError, DuplicateIdError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.user_warnings import SubscriptionWarning, warn
from pubsub_cluster.language.dialects import dialect_of, filters_in
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.record import about_clear_when, record_of
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader, Form, decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.written import confirm
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.bad_files import BadFile
from pubsub_cluster.pipeline.io.frames import LINE, read_frames, union_of
from pubsub_cluster.pipeline.io.listing import Listing, list_input, named_formats, skipping_bad_files
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob, local_path
from pubsub_cluster.pipeline.io.positions import FILE, ROW, numbered, plain_file
from pubsub_cluster.pipeline.outputs import check_output, check_shared
from pubsub_cluster.pipeline.prepare.tables import Output, rejects_of_files
from pubsub_cluster.pipeline.reading.files import FileContents, RuleFiles, read_as_applied, read_documents
from pubsub_cluster.pipeline.reading.frames import frame_of
from pubsub_cluster.pipeline.reading.kinds import DOCUMENT_NAME, Kind, document_files, kind_of
from pubsub_cluster.pipeline.reading.rows import (
    FIELDS,
    Row,
    expression_bytes,
    item_of_cells,
    row_of_record,
    search_of_cell,
    with_search_read,
)
from pubsub_cluster.pipeline.reading.tables import (
    lookalike_notes,
    read_columns,
    spark_schema,
    standard_table,
    with_standard_names,
)
from pubsub_cluster.protocol.subscription_lines import read_item
from pubsub_cluster.readers import ReadOptions
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.rules.parameters import Parameters
from pubsub_cluster.readers.rules.validity import with_iso_bounds
from pubsub_cluster.registry.clear_conditions import ClearConditions

SUBSCRIPTIONS_FOLDER = "subscriptions"
REJECTS = ("file", "row", "line", "error", "code")
LINE_SHOWN_MAX = 4_096
PARTS_CACHED_MAX, PART_SIZE_BYTES_MAX = 32_768, 512
_COLUMNS = {FILE: pa.string(), ROW: pa.int64(), **FIELDS}
_COLUMNS |= dict.fromkeys(("line", "error", "code", "warnings"), pa.string())
"""A place, and its subscription or why it is rejected. The warnings are JSON, and are only summarised."""


class PreparedSubscriptions(NamedTuple):
    """The summary of a `prepare_subscriptions` run.

    Attributes
    ----------
    subscriptions, rejects : str
        Paths of the Parquet files.
    files, read, written, rejected : int
        Numbers of files, and of subscriptions read, written and rejected. Blank lines are not counted.
    codes : dict of str to int
        How many were rejected, by the error's code.
    """

    subscriptions: str
    rejects: str
    files: int
    read: int
    written: int
    rejected: int
    codes: dict[str, int]
    bad_files: tuple[BadFile, ...]


def _may_confirm(written: bytes) -> bool:
    return b'{"$' in written or b'"attr":[' in written or b"`" in written or b"string" in written.lower()


class SubscriptionPreparer:
    """Validates and normalises subscriptions against a schema and limits.

    The default owner is `owner`, or with `owner_from_id` the rule's id. `date_format` is as for
    `ReadOptions`, and applies to ``valid_from`` and ``valid_until``.
    """

    def __init__(
        self,
        schema: Schema,
        limits: Limits = DEFAULT_LIMITS,
        owner: str | None = None,
        date_format: str | Sequence[str] | None = None,
        owner_from_id: bool = False,
    ) -> None:
        self._dates = DateReader(ReadOptions(date_format=date_format).date_formats)
        self._schema = schema
        self._limits = limits
        self._owner, self._owner_from_id = owner, owner_from_id
        self._expressions = ExpressionReader(schema, limits)
        self._linter = Linter(schema)
        self._conditions = ClearConditions(self._linter)
        self._remembered = lru_cache(PARTS_CACHED_MAX)(self._rewritten)

    def prepared(self, item: dict[str, Any], place: str) -> dict[str, Any]:
        """Return a subscription as a row of `FIELDS`.

        `item` is from `read_item`, and `place` is its default id. Raises `CallerError` if it is invalid.
        """
        record = record_of(item if item.get("id") is not None else item | {"id": place}, self._limits)
        written = msgspec.json.encode(item["expr"])
        stored, form = self._compiled(item["expr"], written)
        if _may_confirm(written):  # rewriting has lost the confirmations, and `build` needs them
            stored = msgspec.json.encode(confirm(msgspec.json.decode(stored), bool(self._schema.attributes)))
        row = row_of_record(record) | {"expr": stored.decode()}
        found = list(self._linter.check(form, written, record.valid_from, record.valid_until))
        if dialect_of(item["expr"]) == "search" and isinstance(typed := item["expr"]["filter"], str):
            found += search_of_cell(typed, self._limits)[1]
        found += self._conditions.check(record.clear_when, self._expressions.form_of)
        if found:
            row["warnings"] = msgspec.json.encode(found).decode()
        return row

    def _compiled(self, given: Any, written: bytes) -> tuple[bytes, Form]:
        """Return an expression as it is stored, and compiled; `written` is `given` as JSON."""
        if written.startswith(b'{"and"') and b'"dialect"' not in written:
            # Predicates recur, so the compilers and this method look them up instead of building a tree.
            form = self._expressions.known.read(written) or self._expressions.normalised(given)
            parts = [
                self._remembered(part) if len(part) <= PART_SIZE_BYTES_MAX else self._rewritten(part)
                for part in map(msgspec.json.encode, given["and"])
            ]
            return b'{"and":[%b]}' % b",".join(parts), form
        body = given if any(filters_in(given)) else expression_to_json(self._tree(given))
        stored = msgspec.json.encode(body)
        return stored, self._expressions.known.read(stored) or self._expressions.normalised(body)

    def _rewritten(self, written: bytes) -> bytes:
        return msgspec.json.encode(expression_to_json(self._tree(msgspec.json.decode(written))))

    def _tree(self, given: Any) -> Expression:
        return expression_from_any(given, self._limits, self._schema)

    def lines(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        """Prepare lines: columns ``line`` (bytes), `FILE` and `ROW`; blank lines are left out."""
        lines = zip(*(batch.column(name).to_pylist() for name in ("line", FILE, ROW)), strict=True)
        return _batch(self._outcome(file, at, line, partial(self._read, line)) for line, file, at in lines)

    def rows(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        """Prepare the rows of a `standard_table` that also has ``line``, `FILE` and `ROW`."""
        return _batch(map(self._of_row, batch.to_pylist()))

    def contents(self, found: FileContents, path: str = "") -> list[Row]:
        """Prepare what the driver has read; `path` is that of a backup."""
        if found.saved is not None:
            saved = enumerate(found.saved.rows, 1)
            return [self._of_row(row | {"line": row["expr"], FILE: path, ROW: at}) for at, row in saved]
        rows = [
            self._outcome(file, at, msgspec.json.encode(item), item.copy) for file, at, item in found.items
        ]
        return rows + [_rejected(bad.path, bad.line or None, None, bad.error) for bad in found.bad]

    def _read(self, line: bytes | None) -> dict[str, Any] | None:
        return read_item(with_iso_bounds(line or b"", self._dates), None)

    def _of_row(self, row: Row) -> Row:
        if row.get("code") is not None:  # a cell could not be converted
            return {name: row[name] for name in (FILE, ROW, "error", "code")} | {"line": _shown(row["line"])}
        return self._outcome(row[FILE], row[ROW], row.get("line"), partial(self._item, row))

    def _item(self, row: Row) -> dict[str, Any]:
        names = "id", "owner", "valid_from", "valid_until", "metadata", "enabled", "queue"
        item = item_of_cells(*map(row.get, names)) | {"expr": self._expression(row["expr"])}
        if (cell := row.get("clear_when")) and not cell.isspace():
            try:
                item["clear_when"] = self._expression(cell)
            except CallerError as error:
                raise about_clear_when(error) from None
        return item

    def _expression(self, cell: str | None) -> Any:
        return decoded(with_search_read(expression_bytes(cell), self._limits)[0])

    def _outcome(self, file: str, number: int, text: Any, read: Callable[[], dict[str, Any] | None]) -> Row:
        """Return the row of what `read` gives, which is empty for a blank line. A reject shows `text`."""
        try:
            if (item := read()) is None:
                return {}
            place = _default_id(file, number)
            if (owner := (item.get("id") or place) if self._owner_from_id else self._owner) is not None:
                item.setdefault("owner", owner)
            return {FILE: file, ROW: number} | self.prepared(item, place)
        except PubSubError as error:
            return _rejected(file, number, text, error)


def _batch(rows: Iterable[Row]) -> pa.RecordBatch:
    return pa.RecordBatch.from_pylist(list(filter(None, rows)), pa.schema(_COLUMNS))


def _rejected(file: str, number: int | None, text: Any, error: PubSubError) -> Row:
    return {FILE: file, ROW: number, "line": _shown(text), "error": str(error), "code": error.code}


def reject_duplicates(prepared: DataFrame, replace: bool = False) -> DataFrame:
    """Reject duplicate ids, keeping the first, or the last with `replace`."""
    error = DuplicateIdError(
        f"{'a later' if replace else 'an earlier'} line has this id",
        remedy="Use unique ids; only one is kept.",
    )
    order = [F.desc(FILE), F.desc(ROW)] if replace else [F.asc(FILE), F.asc(ROW)]
    # Rejected rows have no id. Give each its own key so that they do not all go to one task.
    alone = F.concat_ws(":", F.lit("refused"), FILE, ROW)
    by_id = Window.partitionBy(F.col("id").isNull(), F.coalesce("id", alone)).orderBy(*order)
    is_repeat = F.col("id").isNotNull() & (F.col("_nth") > 1)

    line = F.left("expr", F.lit(LINE_SHOWN_MAX))
    outcome = {"error": F.lit(str(error)), "code": F.lit(error.code), "line": line}
    columns = [
        F.when(is_repeat, outcome.get(name, F.lit(None))).otherwise(F.col(name)).alias(name)
        for name in prepared.columns
        if name not in (FILE, ROW)
    ]
    return prepared.withColumn("_nth", F.row_number().over(by_id)).select(FILE, ROW, *columns)


def _lines(frames: list[DataFrame]) -> DataFrame:
    """Return the lines of text files, with file and number."""
    table = union_of(frames)
    return numbered(table, table, FILE, ROW).select(F.col(LINE).alias("line"), plain_file().alias(FILE), ROW)


def _rows(frame: DataFrame, date_formats: Sequence[str]) -> DataFrame:
    """Return the rows of Parquet files in the standard form, with file and number."""
    table = read_columns(frame.drop("handle"), FILE, ROW)
    table = table.withColumns({FILE: plain_file(), "line": F.col("expr").cast("string")})
    return standard_table(table, date_formats=date_formats)


def _default_id(file: str | None, number: int | None) -> str:
    return f"{(file or 'row').rpartition('/')[2]}:{number}"


def _is_read_as_applied(spark: SparkSession, path: str, form: str | None, is_asked: bool) -> bool:
    """Return whether to use the readers of ``apply``: on request, or for a file that only they can read."""
    local = local_path(path)
    is_other_file = form is None and local and local.is_file() and "ndjson" not in named_formats([path])
    return bool(is_asked or is_other_file) and kind_of(path, spark, is_asked) is Kind.APPLIED


def _listing(spark: SparkSession, paths: Sequence[str], form: str | None) -> Listing:
    listing = list_input(spark, paths, form)
    has_yaml = any(map(DOCUMENT_NAME.fullmatch, listing.files))
    if form is None and has_yaml and not named_formats(listing.files):  # otherwise taken for Parquet
        listing = list_input(spark, paths, "ndjson")
    if listing.format not in ("ndjson", "parquet"):
        raise CallerError(
            "subscriptions cannot be read in this format", seen=listing.format, limit=["ndjson", "parquet"]
        )
    return listing


def _warning_summaries(outcome: DataFrame) -> list[str]:
    """Return the first finding of each kind, with the number of such findings."""
    found = outcome.select(
        FILE, ROW, F.explode(F.from_json("warnings", "array<array<string>>")).alias("pair")
    )
    first = F.min(F.struct(FILE, ROW, F.col("pair")[1].alias("message")))
    kinds = found.groupBy(F.col("pair")[0]).agg(F.count(F.lit(1)), first).collect()
    return [
        f"{file}:{row}: {text} ({count:,} in all) [{code}]"
        for code, count, (file, row, text) in sorted(kinds)
    ]


def _warn(summary: str) -> None:
    warn(summary, SubscriptionWarning)


def prepare_subscriptions(
    spark: SparkSession,
    paths: Sequence[str],
    schema: Schema,
    output: str,
    *,
    form: str | None = None,
    owner: str | None = None,
    replace: bool = False,
    date_format: str | Sequence[str] | None = None,
    parameters: Mapping[str, Any] | None = None,
    limits: Limits = DEFAULT_LIMITS,
    overwrite: bool = False,
    inputs_in_result: bool = False,
    on_stage: Callable[[str], None] = lambda _: None,
    on_warning: Callable[[str], None] = _warn,
    name: str | None = None,
    owner_from_id: bool = False,
    encoding: str | None = None,
) -> PreparedSubscriptions:
    """Read subscription files and write valid and rejected subscriptions separately.

    Parameters
    ----------
    paths : sequence of str
        Files, folders or patterns.
    output : str
        Folder; gets ``subscriptions`` and ``rejects``, both Parquet.
    form : str, optional
        ``ndjson`` (any lines that ``load`` accepts) or ``parquet``; inferred from the file names by default.
    owner : str, optional
        Default owner.
    replace : bool
        Keep the last of duplicate ids instead of the first.
    date_format : str or sequence of str, optional
        Formats of ``valid_from`` and ``valid_until``, as for `ReadOptions`.
    parameters : mapping, optional
        For templates, as for `ReadOptions`.
    overwrite : bool
        Replace what an earlier run has written.
    inputs_in_result : bool
        The caller generated the files as a part of this result, so they may lie in `output`.
    on_stage : callable
        Called with the name of each stage.
    on_warning : callable
        Called once for each kind of likely mistake. The default issues a `SubscriptionWarning`.
    name, owner_from_id : optional
        As for `RuleFiles`. With either, all but Parquet tables are read on the driver, as by ``apply``.
    encoding : str, optional
        As for `ReadOptions`; it has the same effect on where files are read.

    Raises
    ------
    CallerError
        No file, a column that is not there, or the output exists.
    """
    on_stage("listing files")
    paths = list(paths)
    as_applied = [
        path
        for path in paths
        if _is_read_as_applied(spark, path, form, bool(name or owner_from_id or encoding))
    ]
    rest = [path for path in paths if path not in as_applied]
    listing = _listing(spark, rest, form) if rest or not as_applied else Listing("ndjson", (), {})
    form = listing.format
    output = absolute(output)
    check_output(
        output, output_kinds.SUBSCRIPTIONS, [] if inputs_in_result else [*listing.places, *as_applied], spark
    )
    check_shared(output, spark)
    documents = document_files(spark, [*listing.files, *listing.ignored]) if form == "ndjson" else []
    # Subscriptions in a file of another name must not be lost without a reject.
    foreign = sorted(set(listing.ignored) - set(documents))
    listing = listing.without([BadFile(file, f"it is not named as {form}") for file in foreign])
    split = {file: listing.files[file] for file in sorted(listing.files.keys() - set(documents))}
    listing = listing._replace(files=split, ignored=(*foreign, *documents))
    preparer = partial(SubscriptionPreparer, schema, limits, owner, date_format, owner_from_id)
    values, options = Parameters(parameters), ReadOptions(date_format=date_format, encoding=encoding)
    read = (
        [(read_documents(list(map(escape_glob, documents)), spark, values, options), "")] if documents else []
    )
    read += [
        (read_as_applied(RuleFiles(path, name, owner_from_id), spark, values, options), path)
        for path in as_applied
    ]
    for note in (*(note for found, _ in read for note in found.notes), *values.unused_notes()):
        on_warning(str(note))
    rows = [row for found, path in read for row in preparer().contents(found, path)]
    if unnamed := [row["id"] for row in rows if row.get("id") == _default_id(row[FILE], row[ROW])]:
        on_warning(
            f"rules without an id are named by their place, such as {unnamed[0]!r}. For the ids that "
            "`apply` gives them, pass the name of its set: --name SET."
        )
    on_driver = [frame_of(spark, rows, _COLUMNS)] if read else []
    tables = Output(spark, output, SUBSCRIPTIONS_FOLDER, overwrite)

    def prepare(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        mine = preparer()  # one for each task
        return map(mine.lines if form == "ndjson" else mine.rows, batches)

    def run(good: Listing) -> tuple[DataFrame, dict[str, int], Listing]:
        on_stage("validating subscriptions")
        frames, good = read_frames(spark, good)
        if not on_driver:
            good.check_readable()
        frames = [with_standard_names(frame) for frame in frames]
        for text in lookalike_notes(list(dict.fromkeys(name for one in frames for name in one.columns))):
            on_warning(text)
        if form != "ndjson":
            frames = [_rows(frame, options.date_formats) for frame in frames]
        elif frames:
            frames = [_lines(frames)]
        validated = [frame.mapInArrow(prepare, spark_schema(_COLUMNS)) for frame in frames]
        # Persisted because the result is written to two outputs.
        outcome = reject_duplicates(union_of([*validated, *on_driver]), replace).persist()
        seen = Observation()
        rejected = F.count_if(F.col("error").isNotNull()).alias("rejected")
        warned = F.count("warnings").alias("warned")
        accepted = outcome.observe(seen, F.count(F.lit(1)).alias("read"), rejected, warned).filter(
            "error is null"
        )
        try:
            tables.write_valid(accepted.select(*FIELDS))
        except Exception:
            outcome.unpersist()
            raise
        return outcome, {name: int(count) for name, count in seen.get.items()}, good

    outcome, counts, listing = skipping_bad_files(listing, run, may_skip_all=bool(on_driver))
    on_stage("writing rejects")
    unreadable = rejects_of_files(spark, listing.bad).select(
        "file", "row", F.lit(None).cast("string").alias("line"),
        F.concat_ws(": ", "reason", "value").alias("error"), F.lit("unreadable").alias("code"),
    )  # fmt: skip
    refused = outcome.filter("error is not null").select(FILE, ROW, "line", "error", "code").toDF(*REJECTS)
    codes = tables.write_rejects(
        refused.unionByName(unreadable), "code", bool(counts["rejected"] or listing.bad)
    )
    summaries = _warning_summaries(outcome) if counts["warned"] else []
    outcome.unpersist()
    for summary in summaries:
        on_warning(summary)
    return PreparedSubscriptions(
        tables.valid, tables.rejects, len(listing.files) + len(documents) + len(as_applied),
        counts["read"], counts["read"] - counts["rejected"], counts["rejected"], codes, listing.bad,
    )  # fmt: skip


def _shown(text: Any) -> str | None:
    if isinstance(text, bytes):
        return text[:LINE_SHOWN_MAX].decode(errors="replace").rstrip("\r\n")
    return None if text is None else str(text)[:LINE_SHOWN_MAX]
