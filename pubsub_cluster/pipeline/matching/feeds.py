"""Chooses how events get from their source to the Python workers.

A feed is a DataFrame and the function that turns its Arrow batches into events. On the *spark* route the
DataFrame holds the rows. On the *direct* route it holds task numbers, and the workers read the files.
"""

import dataclasses
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Any, NamedTuple

import pyarrow as pa
from pyspark.sql import Column, DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.cells import ALL_READINGS
from pubsub_cluster.pipeline.io.bad_files import UNREADABLE, BadFile
from pubsub_cluster.pipeline.io.csv_files import survey_csv, whole_files
from pubsub_cluster.pipeline.io.dates import with_dates
from pubsub_cluster.pipeline.io.frames import LINE, read_frames
from pubsub_cluster.pipeline.io.listing import Listing
from pubsub_cluster.pipeline.io.positions import BLOCK, FILE, INDEX, ROW, column_named, numbered, plain_file
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.column_types import UNTYPED, ColumnTypes, TableColumn, ValueType
from pubsub_cluster.pipeline.matching.columns import columns_of, pack_columns, read_packed
from pubsub_cluster.pipeline.matching.csv_events import CsvReader
from pubsub_cluster.pipeline.matching.documents import NdjsonReader, read_documents
from pubsub_cluster.pipeline.matching.events import FILE_SHIFT, ID, KEPT, BatchReader, Events
from pubsub_cluster.pipeline.matching.footers import Footers, read_footers
from pubsub_cluster.pipeline.matching.kept import check_keep_all, kept_types, with_kept
from pubsub_cluster.pipeline.matching.keyed_input import by_key_and_time, without_replaced
from pubsub_cluster.pipeline.matching.needs import CHANGE_TYPE, Needs
from pubsub_cluster.pipeline.matching.plan import assign_files
from pubsub_cluster.readers.options import ReadOptions

ROUTES = ("auto", "spark")
TRANSPORT_KEY = "pubsub_cluster.transport"
"""In the metadata of a column that a source has made for the JSON text or the id, and that is no data."""
_NAMES_SHOWN_MAX = 20
_CSV_ONLY = ("encoding", "separator", "quotes", "decimal", "header_line")


class Feed(NamedTuple):
    """A DataFrame, and the function that reads its batches in a worker. It may be sorted by key and time."""

    frame: DataFrame
    read: BatchReader
    is_sorted: bool = False


class EventInput(NamedTuple):
    """The events of a job, ready to be read.

    Attributes
    ----------
    columns : list of TableColumn, or None
        None for JSON documents, which have no fixed columns.
    route, reason : str
        ``direct`` or ``spark``, and why.
    notes : tuple of str
        What the user should know about how the files are read.
    places : tuple of str
        The files and folders that are read, where the feeds may not tell.
    task_count : int or None
        Known on the direct route.
    kept_types : mapping of str to DataType
        Of the kept columns that are not text.
    values : ReadOptions or None
        Date formats or `lower_names` for JSON events. Tasks apply them after they have opened any envelope.
    """

    feeds: list[Feed]
    id_type: T.DataType
    needs: Needs
    columns: list[TableColumn] | None
    route: str = "spark"
    reason: str = "it is a DataFrame"
    notes: tuple[str, ...] = ()
    places: tuple[str, ...] = ()
    task_count: int | None = None
    kept_types: Mapping[str, T.DataType] = MappingProxyType({})
    values: ReadOptions | None = None

    @property
    def warnings(self) -> list[str]:
        """The notes, and lines about the attributes and the names to drop that have no column."""
        found = list(self.notes)
        if not self.needs.has_all_columns and (names := self.without_column):
            shown = ", ".join(names[:_NAMES_SHOWN_MAX])
            found.append(f"{len(names):,} attribute(s) of the subscriptions have no column: {shown}")
        if self.columns and (names := self.needs.not_droppable(self.columns)):
            found.append(f"`drop` (--drop) names no column or field of the input: {', '.join(names)}")
        return found

    @property
    def dropped_members(self) -> frozenset[str]:
        """What tasks must remove from each event. A table's dropped columns are not even read."""
        if self.columns is None:
            return frozenset(self.needs.drop)
        read = tuple(f"{column.name}." for column in self.columns if self.needs.keeps(column))
        return frozenset(name for name in self.needs.drop if name.startswith(read))

    @property
    def without_column(self) -> list[str]:
        """The subscriptions' attributes that are missing in every event."""
        return [] if self.columns is None else self.needs.without_column(self.columns)

    @property
    def types(self) -> ColumnTypes:
        """The types of the attributes. JSON documents have none, and a dropped column is always null."""
        columns = [
            one._replace(types=((one.name, ValueType("void")),)) if one.name in self.needs.drop else one
            for one in self.columns or ()
        ]
        is_complete = bool(self.columns) and self.needs.has_all_columns
        return session_types(columns, self.feeds[0].frame.sparkSession, is_complete)

    def check_columns(self) -> None:
        """Raise `CallerError` if a stream's first files and the subscriptions have no attribute in common."""
        needs = self.needs
        reads_all = needs.everything or needs.any_attribute
        is_checked = needs.attributes and not reads_all and needs.id_kind is None
        if is_checked and len(self.without_column) == len(needs.attributes):
            raise CallerError(
                "no event column matches an attribute used by the subscriptions",
                seen=_names(self.columns or []),
                limit=self.without_column[:_NAMES_SHOWN_MAX],
                remedy="Rename the columns: pipeline prepare events --map OLD=NEW",
            )

    def summary(self) -> dict[str, Any]:
        """Return the route, the reason for it and the use of the columns, as plain JSON."""
        read = None if self.columns is None else _names(filter(self.needs.keeps, self.columns))
        return {
            "route": self.route,
            "reason": self.reason,
            "columns": read,
            "without_column": self.without_column,
            "notes": list(self.notes),
        }


def session_types(
    columns: Sequence[TableColumn], spark: SparkSession, is_complete: bool = True
) -> ColumnTypes:
    """Return the types of some columns, with the session's settings."""
    is_case_sensitive = str(spark.conf.get("spark.sql.caseSensitive")).lower() == "true"
    return ColumnTypes.of(
        columns, str(spark.conf.get("spark.sql.session.timeZone")), not is_case_sensitive, is_complete
    )


def frame_input(
    events: DataFrame, needs: Needs, json: str | None = None, csv: ReadOptions | None = None
) -> EventInput:
    """Return the input of a DataFrame with a column per attribute, or with documents in the column `json`."""
    csv, notes = csv or ReadOptions(), list[str]()
    values = _value_options(needs, csv)
    if values is not None and json is None:
        [events], notes = with_dates([events], values)
    columns = columns_of(events)
    id_type = _id_type(columns, needs)
    if needs.event_id is not None and not isinstance(events.schema[needs.event_id].dataType, T.NullType):
        id_type = events.schema[needs.event_id].dataType
    if needs.event_id is not None:
        ids = _ids(events, needs)
    elif events.isStreaming:  # Spark cannot number the rows of a stream
        ids, id_type = F.expr("uuid()"), T.StringType()
    else:
        ids = F.monotonically_increasing_id()
    made = [one.name for one in events.schema if json and one.metadata.get(TRANSPORT_KEY) == one.name]
    needs.keep_all_of(column.name for column in columns if column.name not in made)
    types = kept_types([events.drop(*made)], needs.keep, has_documents=json is not None)
    if json is None:
        feed = _table_feed(events.withColumn(ID, ids), needs, types, may_sort=True)
        found = EventInput([feed], id_type, needs, columns)
    else:
        line = column_named(json).cast("string").alias(LINE)
        documents = with_kept(events, types).select(ids.alias(ID), line, *[KEPT] * bool(types))
        found = EventInput([Feed(documents, read_documents)], id_type, needs, None, values=values)
    return found._replace(notes=(*notes, *_unused_csv_options(csv)), kept_types=types)


def listed_input(
    spark: SparkSession,
    listing: Listing,
    needs: Needs,
    *,
    route: str = "auto",
    tasks: int | None = None,
    options: Mapping[str, str] | None = None,
    csv: ReadOptions | None = None,
    with_ids: bool = True,
) -> EventInput:
    """Return the input of files or tables; see `match_files` for the options.

    Without `with_ids`, events that have no id column are not numbered, which may take a second pass.
    """
    if route not in ROUTES:
        raise CallerError("unknown route", seen=route, limit=list(ROUTES))
    csv, notes = csv or ReadOptions(), list[str]()
    values = _value_options(needs, csv)
    may_be_direct = route == "auto" and not options and values is None
    check_keep_all(needs.keep, listing.format)
    # Only Spark knows the types that kept columns have for it, and it sorts its own rows faster.
    if (needs.keep or needs.is_backtest) and listing.format != "ndjson":
        may_be_direct = False
    footers = read_footers(listing, needs) if may_be_direct else "the options ask for it"
    if isinstance(footers, Footers) and needs.keyed and CHANGE_TYPE in _names(footers.columns):
        footers = "it is a change feed"
    if isinstance(footers, Footers):
        needs.number_without(_names(footers.columns))
        found = _direct_input(spark, listing, footers, needs, tasks)
    else:
        frames, listing = read_frames(spark, listing, needs.schema, options)
        if needs.id_kind is None:
            listing.check_readable()
        if listing.format == "csv":
            found = _csv_input(frames, listing, needs, csv)
        else:
            is_text = listing.format == "ndjson"
            if values is not None:
                converted, notes = with_dates(frames, values)
                frames = frames if is_text else converted
            needs.number_without([] if is_text else [name for one in frames for name in one.columns])
            if needs.event_id is None:
                frames = [
                    _number(one, listing) if with_ids else one.withColumn(ID, F.lit(0)) for one in frames
                ]
            found = _ndjson_input(frames, needs, values) if is_text else _table_input(frames, needs)
        found = found._replace(reason=footers)
    if listing.bad or not found.feeds:
        found.feeds.append(Feed(spark.range(0, 1, 1, 1), partial(_report, listing.bad)))
    if listing.format != "csv":
        notes += _unused_csv_options(csv)
    return found._replace(notes=(*listing.notes, *notes, *found.notes), places=listing.places)


def _value_options(needs: Needs, csv: ReadOptions) -> ReadOptions | None:
    """Return the options for input other than CSV, or None if they change nothing in it."""
    if not (csv.date_formats or csv.lower_names):
        return None
    texts = (*csv.text_columns, *filter(None, [needs.event_id]))
    return dataclasses.replace(csv, schema=needs.schema, text_columns=texts)


def _unused_csv_options(csv: ReadOptions) -> list[str]:
    given = [f"--{name.replace('_', '-')}" for name in _CSV_ONLY if getattr(csv, name) is not None]
    return [f"{flag} has no effect, because the events are not CSV files" for flag in given]


def _direct_input(
    spark: SparkSession, listing: Listing, footers: Footers, needs: Needs, tasks: int | None
) -> EventInput:
    columns = footers.columns if listing.format == "parquet" else None
    id_type = T.StringType() if columns is None else _id_type(columns, needs)
    reason = f"it is local {'NDJSON' if columns is None else 'Parquet'}"
    cores = int(spark.conf.get("spark.sql.shuffle.partitions", "2") or 2)
    assigned = assign_files(footers.sizes, cores, tasks)
    read = footers.reader(listing, needs, assigned)
    feed = Feed(spark.range(0, len(assigned), 1, max(len(assigned), 1)), read)
    return EventInput([feed], id_type, needs, columns, "direct", reason, task_count=len(assigned))


def _table_input(frames: list[DataFrame], needs: Needs) -> EventInput:
    columns = [column for frame in frames for column in columns_of(frame)]
    id_type = _id_type(columns, needs)
    if needs.event_id is not None:
        frames = [frame.withColumn(ID, _ids(frame, needs)) for frame in frames]
    needs.keep_all_of(_names(columns))
    types = kept_types(frames, needs.keep, has_documents=needs.id_kind is not None)
    feeds = [_table_feed(frame, needs, types, may_sort=len(frames) == 1) for frame in frames]
    return EventInput(feeds, id_type, needs, columns, kept_types=types)


def _table_feed(frame: DataFrame, needs: Needs, kept: Mapping[str, T.DataType], may_sort: bool) -> Feed:
    read, in_order = list(filter(needs.keeps, columns_of(frame))), None
    if needs.keyed is not None:
        frame = without_replaced(frame, needs.keyed)
        in_order = by_key_and_time(frame, needs) if needs.is_backtest and may_sort else None
    frame = with_kept(frame if in_order is None else in_order, kept)
    for name in [one.name for one in read if needs.everything and one.kind == "binary"]:
        # As `streaming.client_form` does. Spark breaks the text into lines.
        frame = frame.withColumn(name, F.translate(F.base64(column_named(name)), "\r\n", ""))
    packed, where = pack_columns(frame, _names(read), only_readable=not needs.everything)
    return Feed(packed, partial(read_packed, where), in_order is not None)


def _ndjson_input(frames: list[DataFrame], needs: Needs, values: ReadOptions | None) -> EventInput:
    read = NdjsonReader(needs.event_id, values is not None and values.lower_names)
    feeds = [Feed(frame.drop(BLOCK, INDEX, ROW), read) for frame in frames]
    id_type = T.LongType() if needs.event_id is None else T.StringType()
    return EventInput(feeds, id_type, needs, None, values=values)


def _csv_input(frames: list[DataFrame], listing: Listing, needs: Needs, options: ReadOptions) -> EventInput:
    name, texts = needs.event_id, tuple(options.text_columns)
    if "*" in needs.keep:
        needs.keep_all_of(survey_csv(frames, options).columns)
    for one in filter(None, [name, *needs.keep]):
        if one not in needs.attributes and needs.schema.get(one) is None:
            texts += (one,)  # a value such as 1e5 or 1.10 must stay as it is written
    options = dataclasses.replace(options, schema=needs.schema, text_columns=texts)
    survey = survey_csv(frames, options)
    if needs.id_kind is None:
        listing.without(survey.bad).check_readable()
    needs.number_without(survey.columns)
    name = needs.event_id
    columns = [
        TableColumn(one, "string", (one,), types=((one, UNTYPED), (f"{one}.", UNTYPED)))
        for one in survey.columns
    ]
    if needs.id_kind is None and (missing := needs.keep.keys() - survey.columns):
        raise CallerError("a column to keep is missing", seen=min(missing), limit=list(survey.columns))
    unused = needs.drop | {column.name for column in columns if not needs.keeps(column)}
    numbers = listing.file_numbers() if name is None else {}
    # As text, the columns that no rule reads cost the least, and cannot get a row refused.
    options = dataclasses.replace(
        options, text_columns=(*texts, *unused.difference(needs.keep)), readings=ALL_READINGS
    )
    read = CsvReader(options, name, unused, tuple(needs.keep), numbers)
    feeds = [Feed(whole_files(frame, len(listing.files)), read) for frame in frames]
    return EventInput(feeds, _id_type(columns, needs), needs, columns, notes=tuple(survey.notes))


def _ids(frame: DataFrame, needs: Needs) -> Column:
    name = needs.event_id
    return column_named(name) if name is not None and name in frame.columns else F.lit(None).cast("long")


def _number(frame: DataFrame, listing: Listing) -> DataFrame:
    """Add ids made of the file's number and the row's."""
    if FILE not in frame.columns:
        return frame.withColumn(ID, F.monotonically_increasing_id())
    if ROW not in frame.columns:
        frame = numbered(frame, frame, FILE, ROW)
    numbers = frame.sparkSession.createDataFrame(
        list(listing.file_numbers().items()), f"{FILE}_ string, {ID} long"
    )
    joined = frame.join(F.broadcast(numbers), plain_file() == F.col(f"{FILE}_"), "left").drop(f"{FILE}_")
    return joined.withColumn(ID, F.shiftleft(ID, FILE_SHIFT) + F.col(ROW) - 1)


def _id_type(columns: Sequence[TableColumn], needs: Needs) -> T.DataType:
    if needs.id_kind is not None:
        return T.StringType() if needs.id_kind == "string" else T.LongType()
    event_id = needs.event_id
    kinds = {column.kind for column in columns if column.name == event_id}
    if event_id is not None and not kinds:
        raise CallerError(
            "the event id column is missing",
            seen=_names(columns),
            limit=event_id,
            remedy="Name another with `event_id` (--event-id). None ('') numbers the events.",
        )
    if others := kinds - {"long", "string", "void"}:
        raise CallerError(
            f"the event id column {event_id!r} has an unsupported type",
            seen=min(others),
            limit="an integer type or string",
            remedy="Cast it.",
        )
    return T.StringType() if "string" in kinds else T.LongType()


def _names(columns: Iterable[TableColumn]) -> list[str]:
    return list(dict.fromkeys(column.name for column in columns))


def _report(bad: Sequence[BadFile], batches: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
    for _ in batches:
        for file, cause in bad:
            rejects.add(file, UNREADABLE, 0, None, cause)
    return iter(())
