"""The Spark job that validates, normalises and deduplicates subscriptions.

Lines use the ``load`` format (`protocol.subscription_lines`) and the cluster's validation. For duplicate ids
the first in file and line order is kept, or the last with `replace`, as ``load`` does. A missing id defaults
to the file name and line number. Files that have no line per rule, such as YAML, are read on the driver.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from typing import IO, Any, NamedTuple, TypeAlias

import msgspec
import pyarrow as pa
from pyspark.sql import DataFrame, Observation, SparkSession, Window
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError, DuplicateIdError, ExpressionError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.user_warnings import SubscriptionWarning, warn
from pubsub_cluster.language.dialects import dialect_of, filters_in, in_dialect
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.record import (
    OPTIONAL_KEYS,
    WINDOW_KEYS,
    about_clear_when,
    record_of,
    standard_item,
)
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader, Form
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.written import confirm
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.bad_files import BadFile
from pubsub_cluster.pipeline.io.enabled_column import with_text_enabled
from pubsub_cluster.pipeline.io.frames import LINE, read_frames, union_of
from pubsub_cluster.pipeline.io.listing import Listing, list_input, named_formats, skipping_bad_files
from pubsub_cluster.pipeline.io.paths import absolute, local_path
from pubsub_cluster.pipeline.io.positions import FILE, ROW, data_columns, numbered, plain_file
from pubsub_cluster.pipeline.io.records import (
    column_values,
    columns_of,
    with_json_metadata,
    with_standard_names,
)
from pubsub_cluster.pipeline.io.rule_columns import lookalike_notes
from pubsub_cluster.pipeline.io.search_cells import search_of_cell
from pubsub_cluster.pipeline.io.write import write_parquet
from pubsub_cluster.pipeline.outputs import check_output
from pubsub_cluster.pipeline.prepare.rule_documents import DOCUMENT_NAME, document_files, opened
from pubsub_cluster.pipeline.prepare.tables import rejects_of_files
from pubsub_cluster.pipeline.rule_files import RuleFiles, is_backup, is_parquet_table, read_backup, read_files
from pubsub_cluster.pipeline.storage.files import local_copy, locate
from pubsub_cluster.pipeline.storage.sharing import check_shared
from pubsub_cluster.protocol.subscription_lines import read_item
from pubsub_cluster.readers import BadLine, ReadOptions, SubscriptionReader
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.rules.parameters import Parameters
from pubsub_cluster.readers.rules.queue_column import queue_of_cell
from pubsub_cluster.readers.rules.validity import with_iso_bounds
from pubsub_cluster.readers.truth_values import TRUTH_VALUES
from pubsub_cluster.registry.clear_conditions import ClearConditions

SUBSCRIPTIONS_FOLDER, REJECTS_FOLDER = "subscriptions", "rejects"
_OTHER_SUFFIXES = (".csv", ".tsv", ".xlsx", ".xlsm", ".arrow", ".feather", ".zip", ".tar", ".tgz")
LINE_SHOWN_MAX = 4_096
PARTS_CACHED_MAX, PART_SIZE_BYTES_MAX = 32_768, 512
PLACES = [(FILE, pa.string()), (ROW, pa.int64())]
PREPARED = [
    ("id", pa.string()), ("owner", pa.string()), ("expr", pa.string()), ("valid_from", pa.int64()),
    ("valid_until", pa.int64()), ("metadata", pa.string()), ("enabled", pa.bool_()),
    ("clear_when", pa.string()), ("queue", pa.string()),
]  # fmt: skip
REFUSED = [("line", pa.string()), ("error", pa.string()), ("code", pa.string())]
_WARNINGS = ("warnings", pa.string())  # JSON; only summarised, never written
_ARROW = pa.schema([*PLACES, *PREPARED, *REFUSED, _WARNINGS])
_SPARK_TYPES = {pa.string(): "string", pa.int64(): "long", pa.bool_(): "boolean"}
_SPARK = ", ".join(f"{name} {_SPARK_TYPES[kind]}" for name, kind in [*PLACES, *PREPARED, *REFUSED, _WARNINGS])
REJECTS = ("file", "row", "line", "error", "code")

# File, row number, text to show if the row is rejected, and a function that parses it.
_InputRow: TypeAlias = tuple[str | None, int | None, Any, Callable[[], dict[str, Any] | None]]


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
    bad_files : tuple of BadFile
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

    Parameters
    ----------
    schema : Schema
    limits : Limits
    owner : str, optional
        Default owner.
    date_format : str or sequence of str, optional
        Formats of ``valid_from`` and ``valid_until``, as for `ReadOptions`.
    encoding : str, optional
        Of files that are read whole.
    """

    def __init__(
        self,
        schema: Schema,
        limits: Limits = DEFAULT_LIMITS,
        owner: str | None = None,
        date_format: str | Sequence[str] | None = None,
        encoding: str | None = None,
    ) -> None:
        self._options = ReadOptions(date_format=date_format, encoding=encoding)
        self._dates = DateReader(self._options.date_formats)
        self._schema = schema
        self._limits = limits
        self._owner = owner
        self._expressions = ExpressionReader(schema, limits)
        self._linter = Linter(schema)
        self._conditions = ClearConditions(self._linter)
        self._remembered = lru_cache(PARTS_CACHED_MAX)(self._rewritten)

    def prepared(self, item: dict[str, Any], place: str) -> dict[str, Any]:
        """Return a subscription as a row of `PREPARED`.

        Parameters
        ----------
        item : dict
            As `read_item` gives it.
        place : str
            Default id.

        Raises
        ------
        CallerError
            The subscription is invalid.
        """
        record = record_of(item if item.get("id") is not None else item | {"id": place}, self._limits)
        written = msgspec.json.encode(item["expr"])
        stored, form = self._compiled(item["expr"], written)
        if _may_confirm(written):  # rewriting has lost the confirmations, and `build` needs them
            stored = msgspec.json.encode(confirm(msgspec.json.decode(stored), bool(self._schema.attributes)))
        row = columns_of(record) | {"expr": stored.decode()}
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
        """Prepare lines: columns ``line`` (bytes) and `PLACES`; blank lines are left out."""
        rows = (column_values(batch, name) for name in ("line", FILE, ROW))
        return self._table(
            (file, number, line, partial(read_item, with_iso_bounds(line or b"", self._dates), self._owner))
            for line, file, number in zip(*rows, strict=True)
        )

    def rows(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        """Prepare rows with ``expr``, optional subscription columns and `PLACES`."""
        names = [name for name in ("expr", "dialect", *OPTIONAL_KEYS) if name in batch.schema.names]
        columns = [column_values(batch, name) for name in names]
        rows = [dict(zip(names, values, strict=True)) for values in zip(*columns, strict=True)]
        return self._table(
            (file, number, row["expr"], partial(self._item, row))
            for row, file, number in zip(
                rows, column_values(batch, FILE), column_values(batch, ROW), strict=True
            )
        )

    def document(
        self, file: IO[bytes], on_note: Callable[[str], None], parameters: Parameters | None = None
    ) -> list[dict[str, Any]]:
        """Prepare the rules of a whole file, in any format that ``load`` reads."""
        refused: list[dict[str, Any]] = []

        def on_bad(bad: BadLine) -> None:
            refused.append(_unread(file.name, bad))

        reader = SubscriptionReader(
            file,
            options=self._options,
            on_bad=on_bad,
            on_note=lambda note: on_note(str(note)),
            shared_parameters=parameters,
        )
        rows = self._table(
            (file.name, number, msgspec.json.encode(item), item.copy)
            for _, number, item in reader.items(self._owner)
        )
        return [*rows.to_pylist(), *refused]

    def as_applied(
        self, spark: SparkSession, files: RuleFiles, on_note: Callable[[str], None], parameters: Parameters
    ) -> list[dict[str, Any]]:
        """Prepare a backup, or a rule folder or file with the ids and owners that ``apply`` gives."""
        with local_copy(locate(files.path, spark)) as local:
            if is_backup(local):
                saved = enumerate(read_backup(local).rows, 1)
                places = [row | {FILE: str(files.path), ROW: number} for number, row in saved]
                return list(self.rows(pa.RecordBatch.from_pylist(places, _ARROW)).to_pylist())
            found = read_files(local, files, parameters, self._options)
        for note in found.notes:
            on_note(str(note))
        default = {} if self._owner is None else {"owner": self._owner}
        rows = self._table(
            (file, number, msgspec.json.encode(item), (default | item).copy)
            for file, number, item in found.items
        )
        return [*rows.to_pylist(), *(_unread(bad.path, bad) for bad in found.bad)]

    def _item(self, row: dict[str, Any]) -> dict[str, Any]:
        """Return a row of a table as a subscription."""
        if row["expr"] is None:
            raise ExpressionError("the expression is missing", remedy="Give it in the column `expr`.")
        item = {"expr": self._expression(row, "expr")}
        item |= {name: value for name, value in row.items() if name in OPTIONAL_KEYS and value is not None}
        if isinstance(cell := item.get("clear_when"), str):
            try:
                item["clear_when"] = self._expression(row, "clear_when") if cell.strip() else None
            except CallerError as error:
                raise about_clear_when(error) from None
        for name in WINDOW_KEYS:
            if isinstance(item.get(name), str):
                item[name] = self._dates.iso(item[name]) or item[name]
        if "queue" in item:
            item["queue"] = queue_of_cell(item["queue"])
        if "enabled" in item:
            item["enabled"] = TRUTH_VALUES.get(str(item["enabled"]).lower(), item["enabled"])
        if isinstance(item.get("metadata"), str):
            item["metadata"] = _metadata(item["metadata"])
        if self._owner is not None:
            item.setdefault("owner", self._owner)
        return standard_item(item)

    def _expression(self, row: dict[str, Any], column: str) -> Any:
        if (dialect := row.get("dialect")) == "search":
            return search_of_cell(row[column], self._limits)[0]
        if dialect:
            return in_dialect(row[column], dialect)
        item = read_item(row[column].encode(errors="surrogatepass"), None)
        if item is None or item.keys() != {"expr"}:
            raise ExpressionError(f"column `{column}` holds no expression", seen=row[column])
        return item["expr"]

    def _table(self, given: Iterable[_InputRow]) -> pa.RecordBatch:
        found: list[dict[str, Any]] = []
        for file, number, text, read in given:
            row: dict[str, Any] = {FILE: file, ROW: number}
            try:
                item = read()
                if item is None:
                    continue
                row |= self.prepared(item, _default_id(file, number))
            except PubSubError as error:
                row |= {"line": _shown(text), "error": str(error), "code": error.code}
            found.append(row)
        return pa.RecordBatch.from_pylist(found, schema=_ARROW)


def _unread(file: str, bad: BadLine) -> dict[str, Any]:
    return {FILE: file, ROW: bad.line or None, "error": str(bad.error), "code": bad.error.code}


def preparer(
    schema: Schema,
    limits: Limits,
    owner: str | None,
    form: str,
    date_format: str | Sequence[str] | None = None,
) -> Callable[[Iterable[pa.RecordBatch]], Iterator[pa.RecordBatch]]:
    """Return a `DataFrame.mapInArrow` function that prepares subscriptions, with one reader per task."""

    def prepare(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        mine = SubscriptionPreparer(schema, limits, owner, date_format)
        return map(mine.lines if form == "ndjson" else mine.rows, batches)

    return prepare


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


def read_subscriptions(frames: list[DataFrame], form: str) -> DataFrame:
    """Return the lines of NDJSON files, or the rows of Parquet files, with file and number."""
    table = union_of(frames)
    if form == "ndjson":
        lines = numbered(table, table, FILE, ROW)
        return lines.select(F.col(LINE).alias("line"), plain_file().alias(FILE), ROW)
    table = with_standard_names(table.withColumn(FILE, plain_file()))
    if "expr" not in table.columns:
        raise CallerError("the table has no column `expr`", seen=data_columns(table), remedy="Rename it.")
    known = [name for name in ("expr", "dialect", *OPTIONAL_KEYS) if name in table.columns]
    rows = table.select(*known, FILE, ROW)
    has_map = "map<" in dict(rows.dtypes).get("metadata", "")  # Arrow would give it as a list of pairs
    return with_json_metadata(rows) if has_map else rows


def _prepared_documents(
    spark: SparkSession,
    files: list[str],
    mine: SubscriptionPreparer,
    on_note: Callable[[str], None],
    parameters: Parameters,
) -> list[DataFrame]:
    """Return the prepared rows of files that are read whole: one DataFrame, or none without files."""
    if not files:
        return []
    rows = [row for file in opened(spark, files) for row in mine.document(file, on_note, parameters)]
    if unnamed := [row["id"] for row in rows if row.get("id") == _default_id(row[FILE], row[ROW])]:
        on_note(
            f"rules without an id are named by their place, such as {unnamed[0]!r}. For the ids that "
            "`apply` gives them, pass the name of its set: --name SET."
        )
    return [_frame_of(spark, rows)]


def _default_id(file: str | None, number: int | None) -> str:
    return f"{(file or 'row').rpartition('/')[2]}:{number}"


def _frame_of(spark: SparkSession, rows: list[dict[str, Any]]) -> DataFrame:
    return spark.createDataFrame([tuple(map(row.get, _ARROW.names)) for row in rows], _SPARK)


def _is_read_as_applied(spark: SparkSession, path: str, form: str | None, is_asked: bool) -> bool:
    """Return whether to use the readers of ``apply``: on request, or for what only they can read."""
    if is_asked:
        return not is_parquet_table(locate(path, spark))
    local = local_path(path)
    if form is not None or local is None or not local.is_file():
        return False
    return local.suffix.lower() in _OTHER_SUFFIXES or is_backup(local)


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
    spark : SparkSession
    paths : sequence of str
        Files, folders or patterns.
    schema : Schema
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
    limits : Limits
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
    mine = SubscriptionPreparer(schema, limits, owner, date_format, encoding)
    values = Parameters(parameters)
    on_driver = _prepared_documents(spark, documents, mine, on_warning, values)
    if owner_from_id and rest:
        raise CallerError(
            "a Parquet table cannot take its owners from its ids", remedy="Add a column `owner`."
        )
    if as_applied:
        sources = (RuleFiles(path, name, owner_from_id) for path in as_applied)
        rows = [row for files in sources for row in mine.as_applied(spark, files, on_warning, values)]
        on_driver.append(_frame_of(spark, rows))
    for note in values.unused_notes():
        on_warning(str(note))
    subscriptions, rejects = f"{output}/{SUBSCRIPTIONS_FOLDER}", f"{output}/{REJECTS_FOLDER}"
    work = preparer(schema, limits, owner, form, date_format)
    mode = "overwrite" if overwrite else "error"

    def run(good: Listing) -> tuple[DataFrame, dict[str, int], Listing]:
        nonlocal mode
        on_stage("validating subscriptions")
        frames, good = read_frames(spark, good)
        if not on_driver:
            good.check_readable()
        frames = [with_text_enabled(frame) for frame in frames]
        for text in lookalike_notes(list(dict.fromkeys(name for one in frames for name in one.columns))):
            on_warning(text)
        validated = [read_subscriptions(frames, form).mapInArrow(work, _SPARK)] if frames else []
        # Persisted because the result is written to two outputs.
        outcome = reject_duplicates(union_of([*validated, *on_driver]), replace).persist()
        seen = Observation()
        rejected = F.count_if(F.col("error").isNotNull()).alias("rejected")
        warned = F.count("warnings").alias("warned")
        accepted = outcome.observe(seen, F.count(F.lit(1)).alias("read"), rejected, warned).filter(
            "error is null"
        )
        how, mode = mode, "overwrite"
        try:
            write_parquet(accepted.select([name for name, _ in PREPARED]), subscriptions, how)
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
    refused = outcome.filter("error is not null").select(
        F.col(FILE).alias("file"), F.col(ROW).alias("row"), "line", "error", "code"
    )
    write_parquet(refused.unionByName(unreadable), rejects, "overwrite")
    summaries = _warning_summaries(outcome) if counts["warned"] else []
    outcome.unpersist()
    for summary in summaries:
        on_warning(summary)
    codes = []
    if counts["rejected"] or listing.bad:
        codes = spark.read.parquet(rejects).groupBy("code").count().orderBy(F.desc("count"), "code").collect()
    return PreparedSubscriptions(
        subscriptions, rejects, len(listing.files) + len(documents) + len(as_applied),
        counts["read"], counts["read"] - counts["rejected"], counts["rejected"],
        {row["code"]: row["count"] for row in codes}, listing.bad,
    )  # fmt: skip


def _metadata(text: str) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ExpressionError(f"metadata is not JSON: {error}", seen=text) from None


def _shown(text: Any) -> str | None:
    if isinstance(text, bytes):
        return text[:LINE_SHOWN_MAX].decode(errors="replace").rstrip("\r\n")
    return None if text is None else str(text)[:LINE_SHOWN_MAX]
