"""Encodes a batch of events as a payload: a header and a list of buffers.

Dictionaries travel as MessagePack, because fast JSON encoders write infinities as ``null``, which means that
a value is missing.

Formats, by ``header["format"]``; every header has ``event_count`` (n), integers are little-endian:

- ``json`` and ``msgpack``: buffers ``[offsets int64[n + 1], bytes]``, one object per event.
- ``columns``: ``header["columns"]`` lists ``{"name", "type", "valid", "many"}``; for each column, in
  order, the buffers ``valid uint8[n]`` if `valid`, ``offsets int64[n + 1]`` if `many`, then k values
  (k = n, or the last offset): ``int64[k]``, ``int32[k]``, ``int16[k]``, ``int8[k]``, ``float64[k]``, for
  ``bool`` ``uint8[k]``, for ``utf8`` two buffers, ``offsets int64[k + 1]`` and the bytes.

An ``int64`` column with ``"time"`` holds microseconds since the epoch (`datetimes.TIME_KINDS`). So do the
members of ``msgpack`` rows that ``header["times"]`` names (`row_times`). A column with ``"further"`` has
further readings of the cells in the column of the same name (`language.cells`).

Only encoding errors are detected here; the cluster validates the events. `python_values` converts the values
that JSON lacks.
"""

import io
import sys
from array import array
from collections.abc import Mapping, Sequence
from itertools import accumulate, islice, pairwise
from typing import Any, NamedTuple, TypeAlias

import msgspec
import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, check_limit
from pubsub_cluster.language.cells import Further, Row, RowLine
from pubsub_cluster.language.documents import decode_json, packable, repair_text, split_json_array
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.values import as_doubles, base_value, encode_texts, is_null
from pubsub_cluster.protocol.batch.datetimes import time_kind, timestamps_of
from pubsub_cluster.protocol.batch.from_arrow import columns_of_arrow, is_arrow, values_of_arrow
from pubsub_cluster.protocol.batch.from_pandas import (
    columns_of_pandas,
    is_pandas,
    values_of_pandas,
)
from pubsub_cluster.protocol.batch.from_polars import columns_of_polars, is_polars, values_of_polars
from pubsub_cluster.protocol.batch.python_values import plain_value
from pubsub_cluster.protocol.batch.text_columns import Utf8Values, utf8_of_array

Buffer: TypeAlias = bytes | bytearray | memoryview

# What msgspec raises for unencodable values and malformed documents.
ENCODE_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)
DECODE_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)

# Send integers at their own width, or as the next wider signed type.
_INTEGER_TYPES = {
    np.dtype(given): carried
    for given, carried in (
        ("int8", "int8"),
        ("int16", "int16"),
        ("int32", "int32"),
        ("uint8", "int16"),
        ("uint16", "int32"),
    )
}
_IN_PLACE_SIZE_BYTES_MIN = 1 << 14  # fewer lines are copied faster than NumPy locates them
_ANY_COUNT = 1 << 30
SPLIT_REMEDY = "Split the batch. `publish` does that itself for a frame or an iterator."
_PLAIN_TYPES = {str, int, float, bool, type(None), dict, list}
_NIL = b"\xc0"  # MessagePack; stands for an event that could not be encoded


class Payload(NamedTuple):
    """A batch as its publisher sends it.

    Attributes
    ----------
    header : dict
        Plain JSON.
    buffers : list of bytes-like
    refused : dict of int to EventError
        Events that could not be encoded, by index; the cluster refuses them as well.
    """

    header: dict[str, Any]
    buffers: list[Buffer]
    refused: dict[int, EventError]

    @property
    def size_bytes(self) -> int:
        """Bytes of all buffers."""
        return sum(memoryview(buffer).nbytes for buffer in self.buffers)


def payload_from_dicts(events: Sequence[Mapping[str, Any]]) -> Payload:
    """Return a payload of events given as dictionaries.

    An event that cannot be encoded (a foreign type) is sent as nil, and its error
    is kept in `Payload.refused`.
    """
    refused: dict[int, EventError] = {}
    encode = _ENCODER.encode
    try:
        parts = list(map(encode, events))
    except ENCODE_ERRORS:
        parts = []
        for event_idx, event in enumerate(events):
            try:
                parts.append(pack_event(event))
            except ENCODE_ERRORS as found:
                parts.append(_NIL)
                refused[event_idx] = _encoding_error(event_idx, event, found)
    return _rows_payload("msgpack", parts, refused)


def pack_event(event: Any) -> bytes:
    """Encode one event as MessagePack, or raise one of `ENCODE_ERRORS`."""
    try:
        return _ENCODER.encode(event)
    except OverflowError, UnicodeEncodeError:
        return _ENCODER.encode(packable(event))


def json_bytes(data: Buffer | str) -> bytes:
    """Return JSON text as UTF-8 without a byte order mark."""
    try:
        document = data.encode() if isinstance(data, str) else bytes(data)
    except UnicodeEncodeError as error:
        document = repair_text(error.object).encode()
    return document.removeprefix(b"\xef\xbb\xbf")


def payload_from_json(data: bytes | bytearray | memoryview | str, events_max: int = _ANY_COUNT) -> Payload:
    """Return a payload of events given as JSON: one array of objects, or one object per line (NDJSON).

    Events are split but not parsed; an invalid line is rejected when the batch is decoded.

    Raises
    ------
    CallerError
        An array that is not well formed, or more than `events_max` events where they have to be copied.
    """
    document = json_bytes(data).lstrip(b" \t\r\n")
    if document.startswith(b"["):
        try:
            elements = split_json_array(document)
        except DECODE_ERRORS as found:
            raise CallerError(
                "the JSON array of events is not well formed",
                seen=str(found),
                remedy="Send one object per line, so that only the invalid lines are rejected.",
            ) from None
        check_event_count(len(elements), events_max)
        return _rows_payload("json", list(map(bytes, elements)), {})
    if (payload := _lines_in_place(document)) is not None:
        return payload
    # Reading lines uses memchr; `bytes.split` looks at one byte at a time.
    rest = filter(None, map(bytes.strip, io.BytesIO(document)))
    lines = list(islice(rest, events_max + 1))
    if len(lines) > 1 and not _is_json(lines[0]) and _is_json(document):
        lines = [document.rstrip()]  # a single object, written over several lines
    elif len(lines) > events_max:
        check_event_count(len(lines) + sum(1 for _ in rest), events_max)
    return _rows_payload("json", lines, {})


def check_event_count(event_count: int, events_max: int) -> None:
    """Raise `LimitError` for a batch with too many events."""
    check_limit("events_per_batch_max", event_count, events_max, "events in one batch", SPLIT_REMEDY)


def payload_from_documents(format: str, documents: list[bytes]) -> Payload:
    """Return a payload of events that are encoded already, as ``json`` or ``msgpack``."""
    return _rows_payload(format, documents, {})


def payload_from_lines(lines: list[bytes]) -> Payload:
    """Return a payload of JSON documents. If any is a `RowLine`, all become MessagePack, which has cells."""
    if RowLine not in map(type, lines):
        return _rows_payload("json", lines, {})
    return _rows_payload("msgpack", list(map(pack_line, lines)), {})


def pack_line(line: bytes) -> bytes:
    """Convert a JSON document to MessagePack. A malformed one becomes nil, which is refused as well."""
    try:
        return pack_event(line.row.with_readings() if type(line) is RowLine else decode_json(line))
    except ENCODE_ERRORS:
        return _NIL


def single_document(batch: Any) -> tuple[str, bytes] | None:
    """Return the format and document of a batch that is plainly one event, a dict or a line; else None."""
    kind = type(batch)
    if kind is list and len(batch) == 1 and type(batch[0]) is dict:
        batch = batch[0]
    elif kind is bytes or kind is str:
        line = batch if kind is bytes else json_bytes(batch)
        if line.startswith(b"{") and line.find(b"\n", 0, -1) < 0:
            return "json", line.rstrip()
        return None
    elif kind is not dict or not _is_plain_event(set(map(type, batch.values()))):
        return None
    try:
        return "msgpack", _ENCODER.encode(batch)
    except ENCODE_ERRORS:
        return None


def _is_plain_event(value_types: set[type]) -> bool:
    """Return whether a dict with such values cannot be columns, as one with an array or only lists may."""
    return value_types <= _PLAIN_TYPES and not value_types <= {list}


def document_from_dict(event: dict[str, Any]) -> bytes:
    """Return one event as MessagePack; raises `EventError` if `payload_from_dicts` refuses it."""
    try:
        return _ENCODER.encode(event)
    except ENCODE_ERRORS:
        _, buffers, refused = payload_from_dicts([event])
    if refused:
        raise refused[0]
    return bytes(buffers[1])


def _lines_in_place(document: bytes) -> Payload | None:
    """Return regular NDJSON lines without copying them; each event keeps its line end."""
    size = len(document)
    if size < _IN_PLACE_SIZE_BYTES_MIN or not _is_json(document[: document.find(b"\n") + 1]):
        return None
    data = np.frombuffer(document, np.uint8)
    is_line_end = data[:-1] == ord("\n")
    if np.count_nonzero(is_line_end) > DEFAULT_LIMITS.events_per_batch_max:
        return None  # they may be blank lines, and an index of each would take eight times their size
    starts = np.flatnonzero(is_line_end) + 1
    if not (data[starts] == ord("{")).all():
        return None
    offsets = np.concatenate(([0], starts, [size]), dtype="<i8").tobytes()
    if size + len(offsets) > DEFAULT_LIMITS.batch_size_bytes_max:
        return None  # it may fit without its line ends
    return Payload({"format": "json", "event_count": len(starts) + 1}, [offsets, document], {})


def trimmed_to(payload: Payload, size_bytes_max: int) -> Payload:
    """Return a payload of JSON without its line ends if it is too large with them; others as they are."""
    if payload.header["format"] != "json" or payload.size_bytes <= size_bytes_max:
        return payload
    offsets, data = np.frombuffer(payload.buffers[0], "<i8").tolist(), bytes(payload.buffers[1])
    lines = [data[start:stop].strip() for start, stop in pairwise(offsets)]
    return _rows_payload("json", lines, dict(payload.refused))


def payload_from_columns(columns: Any) -> Payload:
    """Return a payload of events given as columns of equal length.

    Parameters
    ----------
    columns : mapping of str to array or list, an Arrow table or record batch, or a pandas DataFrame
        One value per event: integers, floats, booleans or text as NumPy arrays, masked arrays, Arrow arrays,
        pandas Series, lists or anything `numpy.asarray` takes; ``datetime64`` becomes a time column.
        None, NaT, NA, NaN and masked values are missing. Columns of mixed or other Python values (lists for
        several values, say) are sent as rows.

    Raises
    ------
    CallerError
        Columns of different length or of more than one dimension, or a dtype that is not carried.
    """
    if (of_arrow := columns_of_arrow(columns)) is not None:
        columns = of_arrow
    elif (of_pandas := columns_of_pandas(columns)) is not None:
        columns = of_pandas
    elif is_polars(columns):
        columns = columns_of_polars(columns)
    prepared = {base_value(name): _Column.of(name, values) for name, values in columns.items()}
    counts = {name: column.size for name, column in prepared.items()}
    if len(set(counts.values())) > 1:
        raise CallerError(
            "the columns have different lengths",
            seen=counts,
            remedy="If this is one event, wrap it in a list.",
        )
    event_count = next(iter(counts.values()), 0)
    described: list[dict[str, Any]] = []
    buffers: list[Buffer] = []
    for name, column in prepared.items():
        encoded = column.encoded()
        if encoded is None:
            payload = payload_from_dicts(_as_rows(prepared, event_count))
            if times := {name: column.time for name, column in prepared.items() if column.time}:
                payload.header["times"] = times
            return payload
        column_type, is_masked, column_buffers = encoded
        described.append({"name": name, "type": column_type, "valid": is_masked, "many": False})
        if column.time is not None:
            described[-1]["time"] = column.time
        if type(name) is Further:
            described[-1] |= {"name": name.name, "further": True}
        buffers += column_buffers
    return Payload({"format": "columns", "event_count": event_count, "columns": described}, buffers, {})


class _Column(NamedTuple):
    """A column's values (array, UTF-8 strings or Python list), validity mask and kind of time."""

    values: npt.NDArray[Any] | Utf8Values | list[Any]
    valid: npt.NDArray[np.bool_] | None
    time: str | None = None

    @property
    def size(self) -> int:
        """Number of values, missing ones included."""
        return len(self.values.offsets) - 1 if isinstance(self.values, Utf8Values) else len(self.values)

    @classmethod
    def of(cls, name: str, given: Any) -> _Column:
        if is_polars(given):
            given = values_of_polars(given)
        source, valid = given, None
        if is_arrow(given) and str(getattr(given, "type", "")).startswith("duration"):
            given = given.to_pylist()
        elif is_arrow(given):
            given, valid = values_of_arrow(name, given)
            if isinstance(given, Utf8Values):
                return cls(given, valid)
        elif isinstance(given, np.ma.MaskedArray):
            valid = ~np.ma.getmaskarray(given)
            given = given.data
        if isinstance(given, list | tuple):
            return cls(list(given), valid)
        if type(given) is not np.ndarray and is_pandas(given) and getattr(given, "ndim", 0) == 1:
            plain, valid = values_of_pandas(given)
            column = cls.of(name, plain)
            if valid is not None and column.valid is not None:
                valid = valid & column.valid
            time = time_kind(source, plain) if column.time and not is_arrow(plain) else column.time
            return cls(column.values, column.valid if valid is None else valid, time)
        array = np.asarray(given)
        if array.ndim != 1:
            raise _not_a_column(name, given, array)
        if array.dtype.kind == "M":
            known = ~np.isnat(array)
            valid = known if valid is None else valid & known
            timestamps = timestamps_of(array, valid)
            if isinstance(timestamps, list):
                return cls(timestamps, None, time_kind(source, array))
            return cls(timestamps, valid, time_kind(source, array))
        if array.dtype.kind == "m":
            return cls(msgspec.to_builtins(array.astype("timedelta64[us]").tolist()), valid)
        if array.dtype.kind == "U" and (texts := utf8_of_array(array)) is not None:
            return cls(texts, valid)
        if array.dtype.kind in "OUT":
            return cls(array.tolist(), valid)
        if array.dtype.kind not in "biuf" or array.dtype.itemsize > 8:
            raise CallerError(
                f"column {name!r} has an unsupported dtype",
                seen=str(array.dtype),
                limit="booleans, integers, floats, datetime64, timedelta64, text and objects",
            )
        return cls(as_doubles(array) if array.dtype.kind == "f" and array.itemsize < 8 else array, valid)

    def encoded(self) -> tuple[str, bool, list[Buffer]] | None:
        """Return type, whether there is a mask, and buffers; None when only rows can carry the values."""
        values, valid = self.values, self.valid
        if isinstance(values, list):
            found = [value is not None for value in values]
            if not all(found):
                present = np.array(found, dtype=np.bool_)
                valid = present if valid is None else valid & present
            if valid is not None and not valid.all():
                keep = valid.tolist()
                filler = next((value for value, kept in zip(values, keep, strict=True) if kept), 0)
                values = [value if kept else filler for value, kept in zip(values, keep, strict=True)]
            typed = _list_buffers(values)
        elif isinstance(values, Utf8Values):
            typed = "utf8", [_bytes_of(values.offsets), _bytes_of(values.data)]
        else:
            typed = _array_buffers(values, valid)
        if typed is None:
            return None
        mask = [] if valid is None else [_bytes_of(valid.astype(np.uint8))]
        return typed[0], valid is not None, mask + typed[1]


def _not_a_column(name: str, given: Any, array: npt.NDArray[Any]) -> CallerError:
    if array.ndim == 0:
        return CallerError(
            f"column {name!r} is a single value: this looks like one event, not like columns",
            seen=given,
            limit="a list of events, or an array of values for each name",
            remedy="Wrap the event in a list: `[event]`.",
        )
    return CallerError(
        f"column {name!r} is not one-dimensional",
        seen=list(array.shape),
        limit="one value for each event",
        remedy="Give lists for several values, or a column for each.",
    )


def _list_buffers(values: list[Any]) -> tuple[str, list[Buffer]] | None:
    kinds = set(map(type, values))
    try:
        if kinds == {str}:
            offsets, data = encode_texts(values)
            return "utf8", [_bytes_of(offsets), data]
        if kinds == {bool}:
            return "bool", [_bytes_of(np.array(values, dtype=np.uint8))]
        if kinds == {int} or not kinds:
            return "int64", [_bytes_of(np.array(values, dtype="<i8"))]
        if kinds == {float}:
            return "float64", [_bytes_of(np.array(values, dtype="<f8"))]
    except OverflowError, UnicodeEncodeError:
        pass  # rows can carry wide integers and lone surrogates
    return None


def _array_buffers(
    array: npt.NDArray[Any], valid: npt.NDArray[np.bool_] | None
) -> tuple[str, list[Buffer]] | None:
    kind = array.dtype.kind
    if kind == "b":
        return "bool", [_bytes_of(array.astype(np.uint8))]
    if kind == "f":
        return "float64", [_bytes_of(array.astype("<f8", copy=False))]
    if kind == "u" and array.dtype.itemsize == 8:  # in either order of bytes
        wide = array > np.uint64(2**63 - 1)
        if (wide if valid is None else wide & valid).any():
            return None
    name = _INTEGER_TYPES.get(array.dtype, "int64")
    return name, [_bytes_of(array.astype(np.dtype(name).newbyteorder("<"), copy=False))]


def _as_rows(columns: Mapping[str, _Column], event_count: int) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = [{} for _ in range(event_count)]
    for name, (values, valid, _) in columns.items():
        listed = values if isinstance(values, list) else values.tolist()
        kept = [True] * event_count if valid is None else valid.tolist()
        for row, value, is_kept in zip(rows, listed, kept, strict=True):
            if is_kept and not is_null(value):  # as in columns, NaN leaves the member out
                row[name] = value
    if Further in map(type, columns):
        return [
            row.with_readings() for row in Row.many(columns, (list(map(one.get, columns)) for one in rows))
        ]
    return rows


def _rows_payload(name: str, parts: list[bytes], refused: dict[int, EventError]) -> Payload:
    ends = array("q", accumulate(map(len, parts), initial=0))
    if sys.byteorder == "big":
        ends.byteswap()
    buffers: list[Buffer] = [ends.tobytes(), b"".join(parts)]
    return Payload({"format": name, "event_count": len(parts)}, buffers, refused)


def _bytes_of(array: npt.NDArray[Any]) -> memoryview:
    return np.ascontiguousarray(array).data.cast("B") if array.size else memoryview(b"")


_ENCODER = msgspec.msgpack.Encoder(enc_hook=plain_value, decimal_format="number")


def _encoding_error(event_idx: int, event: Any, found: Exception) -> EventError:
    if isinstance(event, dict):
        event = {name: value for name, value in event.items() if not _is_encodable({name: value})}
    try:
        flatten_event(event)
    except EventError as refused:
        error = refused
    else:
        error = EventError("the event cannot be encoded", seen=str(found))
    error.fields["event_index"] = event_idx
    return error


def _is_encodable(value: Any) -> bool:
    try:
        pack_event(value)
    except ENCODE_ERRORS:
        return False
    return True


def _is_json(text: bytes) -> bool:
    try:
        decode_json(text)
    except DECODE_ERRORS:
        return False
    return True
