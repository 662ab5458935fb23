"""Reads JSON: one object per line, arrays, pretty-printed documents and wrappers like ``{"Records": [...]}``.

A file with one object per line is only split into lines, because the matcher scans the JSON itself. Any other
layout goes through `json_cursor`, which holds one value at a time. Its records are numbered by position
instead of by line.
"""

import json
import re
from collections.abc import Iterator

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.language.documents import repair_json
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.envelopes.table import may_hold
from pubsub_cluster.readers.formats.json_cursor import JsonCursor
from pubsub_cluster.readers.gaps import page_gap
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Source

WRAPPER_SIZE_BYTES_MAX = 4096
"""How far into a file the list of a wrapper may start."""

ADJACENT_OBJECTS = re.compile(rb"\}[ \t\r]*+\{")
_OBJECT_LINE = re.compile(rb'^\{ ?"[^"\n]+" ?:.*\}\s*$', re.MULTILINE)
_OPEN_DOCUMENT = re.compile(rb'\{(\s*\n(?!\{)|[^\n]*\[\s*\n|[^\n]*\n\s*["}])')
_TOKEN = re.compile(rb'"((?:[^"\\]|\\.)*+)"\s*(:\s*(?=(\[\s*\{)?))?|[\[\]{}]')
_CONNECT_SCHEMA = re.compile(r"schema\.fields\b")  # Kafka Connect describes a record's fields in this list
_NEXT_DOCUMENT = re.compile(rb"\}[ \r]*\n\s*\{")


def is_documents(head: bytes) -> bool:
    """Return whether the text is an array of objects, or has objects that do not take one line each."""
    head = head.lstrip()
    if not head.startswith(b"{"):
        return re.match(rb"\[(\s*([{\]]|\Z)|[ \r]*\n)", head) is not None
    text = head.decode(errors="replace")
    try:
        _, end = json.JSONDecoder().raw_decode(text)
    except ValueError, RecursionError:
        # Objects without a comma between them are lines, after a first line that was cut off.
        return bool(_OPEN_DOCUMENT.match(head)) and not re.match(rb".*\n\{.*\}\s*\n\{", head)
    return "\n" in text[:end] or text[end:].lstrip(" \t\r").startswith("{")


def is_lines(head: bytes) -> bool:
    """Return whether the text has JSON objects on lines of their own, possibly after damaged lines."""
    return head.lstrip().startswith(b"{") or (b"\n{" in head and _OBJECT_LINE.search(head) is not None)


def read_lines(source: Source) -> Iterator[Block]:
    """Read NDJSON. Lines are not decoded here, because the matcher scans them."""
    if _records_path(source):
        return read_documents(source)
    _note_doubts(source)
    if source.options.format is None and b"\n" not in source.head:  # detection saw only part of a line
        start = source.stream.head(lambda data: b"\n" in data or len(data) > LINE_SIZE_BYTES_MAX)
        if ADJACENT_OBJECTS.search(start) and is_documents(start):
            return read_documents(source)
    return source.line_blocks()


def read_documents(source: Source) -> Iterator[Block]:
    """Read JSON in any layout. Records are numbered by position."""
    if not (path := _records_path(source)):
        _note_doubts(source)

    def note_page(name: str, value: str) -> None:
        if gap := page_gap(name, json.loads(value, parse_int=len)):
            source.note(gap)

    def numbered(cursor: JsonCursor) -> Iterator[tuple[int, bytes | None]]:
        number = 1
        for record in cursor.records(path):
            if isinstance(record, EventError):
                source.bad(number, record)
            else:
                yield number, None if record is None else record.encode().translate(None, b"\r\n")
                number += record is not None

    cursor = JsonCursor(source.text_chunks(), on_other=note_page if source.holds_rules else None)
    return source.blocks(numbered(cursor), has_line_numbers=False)


def _records_path(source: Source) -> list[str]:
    records = source.options.records
    if records is None:
        records = next((path for path in _lists(source.head) if path in source.options.wrappers), "")
    return [part for part in records.removeprefix("$.").removesuffix("[]").split(".") if part]


def _lists(head: bytes) -> Iterator[str]:
    """Yield the paths of the lists of objects at the start of the first document, which may be cut off."""
    path: list[bytes] = []
    for token in _TOKEN.finditer(head[:WRAPPER_SIZE_BYTES_MAX]):
        if token[0] in (b"{", b"["):
            path.append(b"")
        elif token[0] in (b"}", b"]"):
            del path[-1:]
        elif token[2] and path:
            path[-1] = token[1]
            if token[3] and all(path):
                yield b".".join(path).decode(errors="replace")
        if not path:
            return


def _note_doubts(source: Source) -> None:
    """Note lone surrogates at the start and a file that may be a wrapper."""
    head = source.head.rpartition(b'"')[0]
    if re.search(rb"\\u[dD][89a-fA-F]", head) and repair_json(head) != head:
        source.note("half of a surrogate pair was read as U+FFFD.")
    path = next((one for one in _lists(source.head) if not _CONNECT_SCHEMA.match(one)), None)
    opened = [source.options.envelope] if source.options.envelope else source.options.detected_envelopes
    if (
        path
        and source.options.records is None
        and not any(may_hold(source.head, one) for one in opened)
        and not (path in ("events", "logEvents") and may_hold(source.head, None))  # messages would stay text
        and (path.lower() == "records" or not _NEXT_DOCUMENT.search(source.head))
    ):
        source.note(
            f"a document with the list {path!r} was read as one record. "
            f"To read the list's elements instead, use --records {shell_word(path)}."
        )
