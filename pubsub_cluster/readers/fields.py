"""Applies the date formats and `lower_names` to events that were not read from cells, such as JSON.

The cells of tables are converted while they are read; this module gives other formats the same options. It
also inspects a file's first events, and tells the user about dates and names that rules would miss.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.cells import Further, Row, RowLine, line_of, unpack
from pubsub_cluster.language.date_formats import formats_of
from pubsub_cluster.readers.blocks import parse_line
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.names import other_case_note
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import encode_record

SAMPLE_EVENTS, SAMPLE_SIZE_BYTES, SAMPLE_VALUES = 64, 1 << 15, 2_048


class FieldReader:
    """Rewrites the events of one file, and notes the dates and names that rules would miss.

    `note` takes a text and its topic.
    """

    def __init__(self, options: ReadOptions, dates: DateReader, note: Callable[[str, str], None]) -> None:
        self._options, self._dates, self._on_note = options, dates, note
        self._has_dates = bool(options.date_formats) and "*" not in options.text_columns
        self.is_active = self._has_dates or options.lower_names
        self._date_names: set[str] = set()

    def converted(self, line: bytes) -> bytes:
        """Return a JSON line with the options applied. A malformed one is left for its reader to report."""
        try:
            event = parse_line(line)
            changed: Any = event and self.value(event, "")
            if changed == event:
                return line
            return _with_cells(changed, line.row) if type(line) is RowLine else encode_record(changed)
        except EventError, RecursionError, UnicodeError:
            return line

    def inspect(self, lines: list[bytes]) -> None:
        """Note what the first `lines` show, after their conversion."""
        texts: dict[str, list[str]] = defaultdict(list)
        for name, value in islice(_sampled_values(lines), SAMPLE_VALUES):
            texts[name] += [value] if isinstance(value, str) and not value.isdecimal() else []
        if text := other_case_note(self._options, texts):
            self._on_note(text, "case")
        for name, values in texts.items():
            is_used = name in self._options.attributes or not self._options.attributes
            if values and is_used and not self._is_text(name) and formats_of(values[0]):
                self._note(name, values)

    def value(self, value: Any, name: str) -> Any:
        """Return the value of the field with this dotted name, with the options applied."""
        if isinstance(value, dict):
            members = {}
            for key, member in value.items():
                if self._options.lower_names and key.lower() not in value and key.lower() not in members:
                    key = key.lower()
                members[key] = self.value(member, f"{name}.{key}" if name else key)
            return members
        if isinstance(value, list):
            return [self.value(each, name) for each in value]
        is_number = type(value) is int and 10**7 <= value < 10**14  # as in 20260131
        if not self._has_dates or not (is_number or type(value) is str) or self._is_text(name):
            return value
        declared = self._options.schema and self._options.schema.get(name)
        if declared and str(value).isdecimal() and str(declared.domain) != "timestamp":
            return value
        if (date := self._dates.iso(str(value))) is not None:
            if len(self._date_names) < SAMPLE_VALUES:
                self._date_names.add(name)
            return date
        if name in self._date_names and formats_of(str(value)):
            self._date_names.remove(name)
            self._note(name, [str(value)])
        return value

    def _is_text(self, name: str) -> bool:
        return name in self._options.text_columns or "*" in self._options.text_columns

    def _note(self, name: str, values: list[str]) -> None:
        start = f"field {name!r} was read as text: it has values like {values[0]!r}."
        self._on_note(f"{start} {self._dates.remedy(values)}", name)


def _with_cells(changed: dict[str, Any], row: Row) -> bytes:
    """Return the line of a converted row. A value that has stayed the same is still a cell."""
    further = {
        Further(name, kind): reading
        for name, (shown, readings) in zip(changed, map(unpack, row.with_readings().values()), strict=True)
        for kind, reading in enumerate(readings if changed[name] == shown else ())
    }
    return line_of(Row.of(changed | further))


def _sampled_values(lines: list[bytes]) -> Iterator[tuple[str, Any]]:
    bytes_left = SAMPLE_SIZE_BYTES
    for line in lines[:SAMPLE_EVENTS]:
        if len(line) <= bytes_left:
            bytes_left -= len(line)
            with suppress(EventError, RecursionError):
                yield from _leaves(parse_line(line) or {}, "")


def _leaves(value: Any, name: str) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _leaves(member, f"{name}.{key}" if name else key)
    elif isinstance(value, list):
        for each in value:
            yield from _leaves(each, name)
    else:
        yield name, value
