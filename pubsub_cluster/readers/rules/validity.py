"""Reads the dates of ``valid_from`` and ``valid_until`` in the formats that the user gave."""

from __future__ import annotations

from pubsub_cluster.base.errors import EventError, WindowError
from pubsub_cluster.language.date_formats import date_advice
from pubsub_cluster.language.record import WINDOW_KEYS
from pubsub_cluster.readers.blocks import parse_line
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.source import encode_record


def with_iso_bounds(line: bytes, dates: DateReader) -> bytes:
    """Return an item with its bounds converted; any other line stays as it is."""
    if not dates.formats or b'"valid_' not in line:
        return line
    try:
        item = parse_line(line) or {}
    except EventError:
        return line
    texts = {name: item[name] for name in WINDOW_KEYS if isinstance(item.get(name), str)}
    found = {name: date for name, text in texts.items() if (date := dates.iso(text))}
    return encode_record(item | found) if found and "expr" in item else line


def advise_format(error: WindowError) -> None:
    """Name the option in the error for a bound that is a date in another format."""
    advice = date_advice([error.seen]) if isinstance(error.seen, str) else None
    # A time of day also needs a zone, which the option cannot add.
    if advice and ("%M" not in advice or "%z" in advice.lower()):
        error.remedy = f"Write it like 2026-01-31, or, where the command has the option, use {advice}."
