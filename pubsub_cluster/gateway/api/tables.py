"""Reads a request's body as CSV, with the reader of files."""

from __future__ import annotations

import io

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.language.cells import ALL_READINGS
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.readers import BadLine, Reader, ReadOptions
from pubsub_cluster.readers.compression import Allowance
from pubsub_cluster.readers.envelopes.cloudevents import Headers, charset_of, media_type
from pubsub_cluster.readers.envelopes.table import Entry
from pubsub_cluster.readers.messages import Decoded, too_many_events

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


def is_table(headers: Headers) -> bool:
    """Return whether the content type declares a table."""
    return media_type(headers) in _MEDIA_TYPES


def decode_table(
    body: bytes, headers: Headers, schema: Schema, limits: Limits, decimal: str | None
) -> Decoded:
    """Return the events of a table; a bad row keeps its place. Raises as `decode_message` does."""
    rows: list[tuple[int, Entry]] = []
    size_bytes = 0

    def add(line: int, entry: Entry) -> None:
        nonlocal size_bytes
        rows.append((line, entry))
        size_bytes += len(entry.text)
        if len(rows) > limits.events_per_batch_max:
            raise too_many_events(limits.events_per_batch_max)
        what, remedy = "bytes in the rows as JSON", "Split the table into several requests."
        check_limit("batch_size_bytes_max", size_bytes, limits.batch_size_bytes_max, what, remedy)

    def on_bad(bad: BadLine) -> None:
        remedy = bad.error.remedy or ""
        bad.error.remedy = next((new for old, new in _REMEDIES.items() if old in remedy), bad.error.remedy)
        if not bad.line or not isinstance(bad.error, EventError):
            raise bad.error
        bad.error.fields["line"] = bad.line
        add(bad.line, Entry(b"", bad.error))

    text = io.BytesIO(Allowance(limits.batch_size_bytes_max).unpacked(body))
    options = ReadOptions(
        format="csv",
        encoding=charset_of(headers["content-type"].decode("latin-1")),
        decimal=decimal,
        schema=schema,
        readings=ALL_READINGS,
        envelope="none",
    )
    for block in Reader(text, options, on_bad=on_bad, on_note=lambda _: None).blocks():
        for line, event in block.numbered():
            add(line, Entry(event))
    return Decoded([entry for _, entry in sorted(rows, key=lambda row: row[0])])
