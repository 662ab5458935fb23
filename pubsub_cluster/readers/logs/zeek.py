"""Parses Zeek's tab-separated logs into the events that its JSON writer would give."""

import math
import re
from typing import Any

from pubsub_cluster.readers.columns import check_columns

_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|\\)")
_CONTAINER = re.compile(r"(?:set|vector|table)\[(.*)\]")
_INTEGERS, _FLOATS = ("count", "int", "port"), ("time", "interval", "double")


class ZeekParser:
    """Parses the lines of one file. Concatenated logs bring new headers along the way."""

    def __init__(self) -> None:
        self._separator = "\t"
        self._header = {"set_separator": ",", "empty_field": "(empty)", "unset_field": "-"}
        self._names: list[str] = []
        self._types: list[str] = []

    def __call__(self, line: str) -> dict[str, Any] | None:
        """Return a line's fields: none for a header line, and None if they do not fit ``#fields``."""
        if line.startswith("#"):  # Zeek escapes this character at the start of a record
            self._read_header(line[1:])
            return {}
        cells = line.split(self._separator)
        if not len(cells) == len(self._names) == len(self._types):
            return None
        event: dict[str, Any] = {"_path": self._header["path"]} if "path" in self._header else {}
        for name, kind, cell in zip(self._names, self._types, cells, strict=True):
            if cell != self._header["unset_field"]:
                event[name] = self._value(kind, cell)
        return event

    def _read_header(self, line: str) -> None:
        if line.startswith("separator "):
            self._separator = _unescaped(line.removeprefix("separator ")) or "\t"
            return
        key, *values = line.split(self._separator)
        if key == "fields":
            self._names = []  # the earlier names must not apply if these are refused
            check_columns(values)
            self._names, self._types = values, ["string"] * len(values)
        elif key == "types":
            self._types = values
        elif values and values[0]:
            self._header[key] = values[0]

    def _value(self, kind: str, cell: str) -> Any:
        if container := _CONTAINER.fullmatch(kind):
            members = [] if cell == self._header["empty_field"] else cell.split(self._header["set_separator"])
            unset = self._header["unset_field"]
            return [None if one == unset else self._scalar(container[1], one) for one in members]
        return self._scalar(kind, cell)

    def _scalar(self, kind: str, cell: str) -> Any:
        try:
            if kind in _INTEGERS:
                return int(cell)
            if kind in _FLOATS and math.isfinite(number := float(cell)):
                return number
        except ValueError:
            return cell
        if kind == "bool" and cell in ("T", "F"):
            return cell == "T"
        return "" if cell == self._header["empty_field"] else _unescaped(cell)


def _unescaped(text: str) -> str:
    if "\\" not in text:
        return text
    data = _ESCAPE.sub(lambda found: bytes([int(found[1], 16)]) if found[1] else b"\\", text.encode())
    return data.decode(errors="backslashreplace")
