"""Hive partition columns: the ``name=value`` folders above a file.

Spark jobs use these types too, because Spark's own guess turns the postcode 01234 into a number and
leaves booleans as text.
"""

import re
from collections.abc import Callable, Iterable
from datetime import date, datetime
from typing import Any, NamedTuple
from urllib.parse import unquote

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.schema import DomainKind, Schema

_NULL = "__HIVE_DEFAULT_PARTITION__"
_FOLDERS = re.compile(r"(?:/[^/=]+=[^/]+)+")
_TEXT_DOMAINS = (DomainKind.STRING, DomainKind.ENUMERATED, DomainKind.HIERARCHICAL)
_TYPES: dict[str, tuple[str, Callable[[str], Any]]] = {
    "long": (r"0|-?[1-9]\d*", int),
    "double": (r"-?(0|[1-9]\d{0,14})(\.\d+([eE][+-]?\d+)?)?", float),
    "boolean": (r"true|false|True|False", lambda text: text.lower() == "true"),
    "date": (r"\d{4}-\d\d-\d\d", date.fromisoformat),
    "timestamp": (r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?Z?", datetime.fromisoformat),
}
_PADDED_DIGITS_MAX = 2
"""``month=01`` is a number; anything longer with a leading zero is a code."""


class Partition(NamedTuple):
    """The folder above a file's partition folders (empty if there are none), and their values by name."""

    base: str
    values: dict[str, str | None]


def table_root(folder: str) -> str:
    """Return a folder without the partition folders that it ends in."""
    return re.sub(_FOLDERS.pattern + "$", "", folder)


def partition_of(folder: str, root: str, encoding: str = "utf-8") -> Partition:
    """Return the partition of the files in a folder; names above `root` are not looked at."""
    runs = list(_FOLDERS.finditer(folder, len(root) if folder.startswith(root) else 0))
    if not runs:
        return Partition("", {})
    pairs = (step.split("=", 1) for step in runs[-1][0][1:].split("/"))
    values = {
        unquote(name, encoding): None if text == _NULL else unquote(text, encoding) for name, text in pairs
    }
    return Partition(folder[: runs[-1].start()] + "/", values)


def partition_types(partitions: Iterable[Partition], schema: Schema) -> dict[str, str]:
    """Return the Spark type name of each partition column: the first that fits all its values."""
    texts: dict[str, set[str]] = {}
    for partition in partitions:
        for name, text in partition.values.items():
            texts.setdefault(name, set()).update(() if text is None else (text,))
    types = dict.fromkeys(texts, "string")
    for name, values in texts.items():
        declared = schema.get(name)
        if declared is None or declared.domain not in _TEXT_DOMAINS:
            plain = [_unpadded(one) if declared or len(one) <= _PADDED_DIGITS_MAX else one for one in values]
            types[name] = next((kind for kind in _TYPES if all(_fits(one, kind) for one in plain)), "string")
    return types


def partition_value(text: str | None, kind: str) -> Any:
    """Return a folder's value as a Python value of a type from `partition_types`."""
    return text if text is None or kind == "string" else _TYPES[kind][1](text)


def _unpadded(text: str) -> str:
    return (text.lstrip("0") or "0") if text.isdigit() else text


def _fits(text: str, kind: str) -> bool:
    try:
        value = partition_value(text, kind)
    except ValueError:
        return False
    in_range = kind != "long" or INT64_MIN <= value <= INT64_MAX
    return in_range and bool(re.fullmatch(_TYPES[kind][0], text, re.ASCII))
