"""Reads YAML as JSON records: one for each document, or for each element of a document that is a list.

Values are built from the parser's events. PyYAML's own loaders follow YAML 1.1, where ``NO`` is false and
``012`` is 10, keep the last of duplicate keys, and have no limit on depth or on what aliases expand to.

Errors and notes quote no value, alias or tag, because it may be a webhook's header value.
"""

import math
import re
from collections.abc import Callable, Iterator
from typing import Any

import yaml

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.streams import Stream

DEPTH_MAX = 200
RECORD_SIZE_MAX = 16 << 20
"""In characters, with aliases expanded."""
ALIAS_EXPANSION_MAX = 100
"""How many times its own size a file may expand to, beyond the size of one record."""

_VALUE_SIZE = 4  # for the punctuation around a value, so that empty ones count
_STANDARD_TAG = "tag:yaml.org,2002:"
_WORDS = {
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **dict.fromkeys(("null", "Null", "NULL", "~", ""), None),
}
_INTEGER = re.compile(r"-?(0|[1-9][0-9]{0,99})")
_DECIMAL = re.compile(r"-?((0|[1-9][0-9]{0,99})(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]+)?")
_TEXT_IN_YAML_1_1 = re.compile(r"[^.]*[eE].*|.*[eE][0-9]+")  # it needs a point and a signed exponent


def yaml_records(stream: Stream, on_note: Callable[[str], None]) -> Iterator[tuple[int, Any, str | None]]:
    """Yield each record after its line, and the first local tag in it, such as ``!Ref``.

    Tags are converted to CloudFormation's long form. Raises `EventError`.
    """
    loader = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
    try:
        yield from _Builder(_Input(stream).events(loader), on_note).records()
    except yaml.MarkedYAMLError as error:
        line = f" at line {error.problem_mark.line + 1}" if error.problem_mark else ""
        problem = re.sub(r" '!.+'", "", str(error.problem))
        raise EventError(
            f"the file is not valid YAML{line}: {problem}",
            remedy="Check the indentation, and quote text with special characters. The rest was not read.",
        ) from None
    except yaml.YAMLError as error:
        raise EventError(f"the file is not valid YAML: {str(error).splitlines()[0]}") from None


class _Input:
    """Limits what the parser reads for one event, because it holds a whole value before it returns any."""

    def __init__(self, stream: Stream) -> None:
        self._stream, self._read_bytes, self._line = stream, 0, 0

    def events(self, loader: Any) -> Iterator[Any]:
        for event in yaml.parse(self, loader):
            self._read_bytes, self._line = 0, event.end_mark.line if event.end_mark else 0
            yield event

    def read(self, size: int = -1) -> bytes:
        data = self._stream.read(size) or b""
        self._read_bytes += len(data)
        if self._read_bytes > RECORD_SIZE_MAX:
            condition = f"line {self._line + 1}: the next YAML value is too long, in bytes"
            raise EventError(condition, limit=RECORD_SIZE_MAX, remedy="Shorten it. The rest was not read.")
        return data


class _Builder:
    def __init__(self, events: Iterator[Any], on_note: Callable[[str], None]) -> None:
        self._events, self._on_note = events, on_note
        self._anchors: dict[str, tuple[Any, int, str | None]] = {}  # value, size and tag
        self._size = self._size_max = 0
        self._tag: str | None = None

    def records(self) -> Iterator[tuple[int, Any, str | None]]:
        for event in self._events:
            if isinstance(event, yaml.DocumentStartEvent):
                self._anchors.clear()
                root = next(self._events)
                is_list = isinstance(root, yaml.SequenceStartEvent) and root.tag is None
                for first in self._children() if is_list else [root]:
                    self._tag, self._size_max = None, self._size + RECORD_SIZE_MAX
                    if (value := self._value(first, 0)) is not None:
                        yield first.start_mark.line + 1, value, self._tag

    def _children(self) -> Iterator[Any]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield event

    def _value(self, event: Any, depth: int) -> Any:
        if depth > DEPTH_MAX:
            raise _error(event, "the YAML is nested too deeply", limit=DEPTH_MAX)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                remedy = "Quote text that starts with *."
                raise _error(event, "the alias has no complete anchor before it", remedy=remedy)
            value, size, tag = self._anchors[event.anchor]
            self._tag = self._tag or tag
            self._grow(event, size)
            return value
        begin = self._size
        if isinstance(event, yaml.ScalarEvent):
            self._grow(event, _VALUE_SIZE + len(event.value))
            value = _scalar(event)
            if type(value) is float and event.tag is None and _TEXT_IN_YAML_1_1.fullmatch(event.value):
                assert event.start_mark is not None
                self._on_note(
                    f"line {event.start_mark.line + 1}: a value like 1e3 was read as a number, but YAML 1.1 "
                    "and PyYAML take it as text. Quote it, or write !!float before it."
                )
        elif isinstance(event, yaml.SequenceStartEvent):
            self._grow(event, _VALUE_SIZE)
            value = [self._value(child, depth + 1) for child in self._children()]
        else:
            self._grow(event, _VALUE_SIZE)
            value = self._mapping(depth + 1)
        if event.tag == "!":  # YAML drops it, and with it the negation in `! (a = 1)`
            self._tag = self._tag or event.tag
        elif event.tag is not None and not event.tag.startswith(_STANDARD_TAG):
            self._tag, name = self._tag or event.tag, event.tag.removeprefix("!")
            value = {name if name in ("Ref", "Condition") else f"Fn::{name}": value}
        if event.anchor is not None:
            self._anchors[event.anchor] = value, self._size - begin, self._tag
        return value

    def _mapping(self, depth: int) -> dict[str, Any]:
        own: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        for key in self._children():
            if not isinstance(key, yaml.ScalarEvent):
                raise _error(key, "a key is not text", remedy="Quote a value that starts with { or [.")
            self._grow(key, _VALUE_SIZE + len(key.value))
            if key.anchor is not None or key.tag is not None:
                self._value(key, depth)
            value = self._value(next(self._events), depth)
            if key.value == "<<" and not key.style:
                for other in value if isinstance(value, list) else [value]:
                    if not isinstance(other, dict):
                        raise _error(key, "<< needs a mapping or a list of mappings")
                    merged = other | merged
            elif key.value in own:
                remedy = "Remove one. Start each rule with '- ', or separate rules with '---'."
                raise _error(key, "a key occurs twice", seen=key.value, remedy=remedy)
            else:
                own[key.value] = value
        return merged | own

    def _grow(self, event: Any, size: int) -> None:
        self._size += size
        if self._size > min(self._size_max, RECORD_SIZE_MAX + ALIAS_EXPANSION_MAX * event.end_mark.index):
            condition = "the YAML record is too large, in characters, counting what its aliases stand for"
            raise _error(event, condition, limit=RECORD_SIZE_MAX, remedy="Split it, or use fewer aliases.")


def _scalar(event: Any) -> Any:
    """Return the value of a scalar: text, unless it is unquoted and JSON would take it as something else."""
    text: str = event.value
    is_typed = (event.tag or "").removeprefix(_STANDARD_TAG) in ("int", "float", "bool", "null")
    if not is_typed and (event.style or event.tag):
        return text
    if text in _WORDS:
        return _WORDS[text]
    if _INTEGER.fullmatch(text):
        return int(text)
    if _DECIMAL.fullmatch(text) and math.isfinite(number := float(text)):
        return number
    if is_typed:
        raise _error(event, "the value does not fit its tag")
    return text


def _error(event: Any, condition: str, **details: Any) -> EventError:
    return EventError(f"line {event.start_mark.line + 1}: {condition}", **details)
