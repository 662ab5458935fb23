"""Applies date formats and `lower_names` to NDJSON lines and to tables, as the other commands do."""

from collections.abc import Iterator

from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.frames import LINE
from pubsub_cluster.pipeline.io.positions import column_named, data_columns, quoted
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.fields import SAMPLE_EVENTS, FieldReader
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import encode_record


def with_dates(frames: list[DataFrame], options: ReadOptions) -> tuple[list[DataFrame], list[str]]:
    """Return the rows with the options applied, and notes on the first ones."""
    if not (options.date_formats or options.lower_names) or not frames:
        return frames, []
    if options.lower_names:
        frames = list(map(_with_lower_names, frames))
    notes: list[str] = []
    dates = DateReader(options.date_formats)
    if not frames[0].isStreaming:  # only its micro-batches can be sampled
        sample = FieldReader(options, dates, lambda text, _: notes.append(text))
        sample.inspect([sample.converted(line) for line in _first_lines(frames[0])])
        if unused := dates.unused_note():
            notes.append(f"at the start of the input, {unused}")
    return [_converted(frame, options) for frame in frames], list(dict.fromkeys(notes))


def _with_lower_names(frame: DataFrame) -> DataFrame:
    """Rename the columns; the fields of structs keep their names."""
    data = set(data_columns(frame))
    return frame.toDF(*(name.lower() if name in data else name for name in frame.columns))


def _first_lines(frame: DataFrame) -> list[bytes]:
    if LINE in frame.columns:
        return [bytes(row[0]) for row in frame.select(LINE).take(SAMPLE_EVENTS) if row[0]]
    paths = list(_text_paths(frame))
    rows = frame.select([column_named(*path) for path in paths]).take(SAMPLE_EVENTS) if paths else []
    return [encode_record(dict(zip(map(".".join, paths), row, strict=True))) for row in rows]


def field_reader(options: ReadOptions) -> FieldReader:
    """Return the object with which a task applies the options."""
    return FieldReader(options, DateReader(options.date_formats), lambda *_: None)  # a task shows no note


def _converted(frame: DataFrame, options: ReadOptions) -> DataFrame:
    fields = field_reader(options)
    if LINE in frame.columns:
        convert = F.udf(lambda line: line and fields.converted(bytes(line)), T.BinaryType())
        return frame.withColumn(LINE, convert(F.col(LINE)))
    for path in list(_text_paths(frame)) if options.date_formats else ():
        column, name = _dates_in(frame, path, fields), path[0]
        if len(path) > 1:
            column = column_named(name).withField(quoted(*path[1:]), column)
        frame = frame.withColumn(name, column.alias(name, metadata=frame.schema[name].metadata))
    return frame


def _dates_in(frame: DataFrame, path: tuple[str, ...], fields: FieldReader) -> Column:
    kind, name = frame.select(column_named(*path)).schema[0].dataType, ".".join(path)
    return F.udf(lambda value: fields.value(value, name), kind)(column_named(*path))


def _text_paths(frame: DataFrame) -> Iterator[tuple[str, ...]]:
    for name in data_columns(frame):
        yield from _paths_below((name,), frame.schema[name].dataType)


def _paths_below(path: tuple[str, ...], kind: T.DataType) -> Iterator[tuple[str, ...]]:
    """Yield the columns and struct fields that hold text or lists of it."""
    if isinstance(kind, T.StructType):
        for field in kind.fields:
            yield from _paths_below((*path, field.name), field.dataType)
    elif isinstance(kind.elementType if isinstance(kind, T.ArrayType) else kind, T.StringType):
        yield path
