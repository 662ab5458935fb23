"""Reads a request's body as CSV, with the reader of files."""

import asyncio
import io
from typing import NamedTuple

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.gateway.http.bodies import BUDGET_BYTES, ERROR_BYTES, Exchange
from pubsub_cluster.language.cells import ALL_READINGS
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.payload import Payload, pack_line, payload_from_documents
from pubsub_cluster.readers import BadLine, Reader, ReadOptions
from pubsub_cluster.readers.compression import Allowance
from pubsub_cluster.readers.envelopes.cloudevents import Headers, charset_of, media_type

ROWS_SIZE_BYTES_MAX = BUDGET_BYTES
"""Each row repeats the names of the columns, so a small body could grow almost without limit."""
_ROW_BYTES = 160  # the memory of a row's objects, which exceeds that of a short row's text
_OFFSET_BYTES = 8  # a batch has one offset more than events
_MEDIA_TYPES = (b"text/csv", b"text/tab-separated-values")
# The reader's remedies name options of the commands, which a request lacks. The first that fits applies.
_REMEDIES = {
    "--encoding": "Send UTF-8, or name the encoding in the content type, as in text/csv; charset=cp1252.",
    "--decimal": "Name the decimal mark with the parameter decimal=, or decimal=.",
    "--quotes": "Put a value that has a quote in quotes, and double the quote within it.",
    "--separator": "Quote values that contain the separator, and give each column a name.",
    "--header-line": "Send one table, whose first line has column names that are not numbers or dates.",
    "--text": "Use one currency in the column, or declare it as a string or a float in the schema.",
}


class _Row(NamedTuple):
    line: int
    packed: bytes
    error: EventError | None


def is_table(headers: Headers) -> bool:
    """Return whether the content type declares a table."""
    return media_type(headers) in _MEDIA_TYPES


async def decode_table(
    body: bytes, headers: Headers, schema: Schema, limits: Limits, decimal: str | None, exchange: Exchange
) -> list[Payload]:
    """Return the events of a table, in as many batches as they need; a bad row keeps its place.

    Raises as `decode_message` does, and `BusyError` if the budget of bodies has no room for the rows.
    """
    rows: list[_Row] = []
    size_bytes, size_bytes_max = 0, max(ROWS_SIZE_BYTES_MAX, limits.batch_size_bytes_max)
    room_bytes = limits.batch_size_bytes_max - _OFFSET_BYTES

    def add(line: int, text: bytes, error: EventError | None = None) -> None:
        nonlocal size_bytes
        rows.append(row := _Row(line, pack_line(text), error))
        size_bytes += len(row.packed) + _ROW_BYTES + (0 if error is None else ERROR_BYTES)
        what, remedy = "bytes in the rows as events", "Split the table into several requests."
        check_limit("unpacked_size_bytes_max", size_bytes, size_bytes_max, what, remedy)
        what, remedy = "bytes in one row as an event", "Make the row smaller."
        check_limit("batch_size_bytes_max", len(row.packed), room_bytes - _OFFSET_BYTES, what, remedy)

    def on_bad(bad: BadLine) -> None:
        remedy = bad.error.remedy or ""
        bad.error.remedy = next((new for old, new in _REMEDIES.items() if old in remedy), bad.error.remedy)
        if not bad.line or not isinstance(bad.error, EventError):
            raise bad.error
        bad.error.fields["line"] = bad.line
        add(
            bad.line, b"null", bad.error.detached()
        )  # it may be kept for a retry, and its frames hold the rows

    text = io.BytesIO(await asyncio.to_thread(Allowance(limits.batch_size_bytes_max).unpacked, body))
    options = ReadOptions(
        format="csv",
        encoding=charset_of(headers["content-type"].decode("latin-1")),
        decimal=decimal,
        schema=schema,
        readings=ALL_READINGS,
        envelope="none",
    )
    blocks = Reader(text, options, on_bad=on_bad, on_note=lambda _: None).blocks()

    def read_block() -> bool:
        block = next(blocks, None)
        for line, event in block.numbered() if block is not None else ():
            add(line, event)
        return block is not None

    reserved_bytes = 0
    while await asyncio.to_thread(read_block):
        exchange.reserve(size_bytes - reserved_bytes)
        reserved_bytes = size_bytes
    return await asyncio.to_thread(_batches, rows, room_bytes, limits.events_per_batch_max)


def _batches(rows: list[_Row], room_bytes: int, events_max: int) -> list[Payload]:
    groups: list[list[_Row]] = [[]]
    left_bytes = room_bytes
    for row in sorted(rows, key=lambda row: row.line):
        if (needed_bytes := len(row.packed) + _OFFSET_BYTES) > left_bytes or len(groups[-1]) == events_max:
            groups.append([])
            left_bytes = room_bytes
        groups[-1].append(row)
        left_bytes -= needed_bytes
    return [
        payload_from_documents("msgpack", [row.packed for row in group])._replace(
            refused={at: row.error for at, row in enumerate(group) if row.error is not None}
        )
        for group in groups
    ]
