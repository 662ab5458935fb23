"""Detects and reads log files that are neither JSON nor tables, such as syslog and Windows XML.

The other modules of this package parse single records; this module finds the records in a file. Detection
looks at several lines, because a log may begin with a partial line or a banner.
"""

import os
import re
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.readers.blocks import Block, parse_line
from pubsub_cluster.readers.logs import auditd, syslog, web, zeek
from pubsub_cluster.readers.logs.windows import EVENT_END, EVENT_START, Event, as_object, from_tree, from_xml
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Format, Source, too_long

LineParser = Callable[[str], Event | None]
"""Returns a line's fields, no fields for a line without an event, and None for a malformed line."""

_EVTX_HEADER_BYTES = 4_096
_EVTX_CHUNK_BYTES = 65_536
_EVTX_CHUNK_COUNT = slice(42, 44)
_XML_HEAD = re.compile(rb"\s*+(?:Record \d+\s*+)?(?:<[^<>]*+>\s*+){0,8}?<Event(?:\s[^<>]*+)?>\s*+<System>")
_XML_START, _XML_END = re.compile(EVENT_START.pattern.encode()), EVENT_END.encode()
_AUSEARCH_SEPARATORS = ("----", "time->")
_DETECTION_LINES = 3


def _read_evtx(source: Source) -> Iterator[Block]:
    return source.blocks(_evtx_records(source), has_line_numbers=False)


def _evtx_records(source: Source) -> Iterator[tuple[int, Event]]:
    try:
        from evtx import PyEvtxParser
    except ImportError:
        raise EventError("EVTX files need the package evtx", remedy=install_advice("sigma")) from None
    with source.stream.random_access() as file:
        size_bytes = file.seek(0, os.SEEK_END)
        file.seek(0)
        try:
            records = PyEvtxParser(file, number_of_threads=1, indent=False).records_json()
            for number in range(1, size_bytes):  # ends even if an error repeats
                try:
                    if (record := next(records, None)) is None:
                        break
                    tree = as_object(parse_line(record["data"].encode()))
                    yield number, from_tree(as_object(tree.get("Event")))
                except RuntimeError as error:  # the parser goes on behind the damage
                    source.bad(number, EventError(f"damaged EVTX data was skipped: {error}"))
        except (RuntimeError, OSError) as error:
            raise EventError(f"the EVTX file is damaged: {error}", remedy="Export the log again.") from None
    chunk_count = int.from_bytes(source.head[_EVTX_CHUNK_COUNT], "little")
    if size_bytes < (expected_bytes := _EVTX_HEADER_BYTES + chunk_count * _EVTX_CHUNK_BYTES):
        raise EventError(
            f"the EVTX file is truncated: {size_bytes:,} of {expected_bytes:,} bytes", remedy="Copy it again."
        )


def _read_xml(source: Source) -> Iterator[Block]:
    """Cut out each event: wevtutil writes no root element, and one bad event must not cost the others."""
    numbers, rest = count(1), b""
    for chunk in source.stream.chunks():
        data = rest + chunk
        starts = [found.start() for found in _XML_START.finditer(data)]
        pieces = [data[start:stop] for start, stop in zip(starts, [*starts[1:], len(data)], strict=False)]
        # The next start tag may be split between two chunks.
        rest = pieces.pop() if pieces and _XML_END not in pieces[-1] else data[-len("<Event") :]
        texts = ((next(numbers), b"".join(piece.partition(_XML_END)[:2])) for piece in pieces)
        events = source.parsed(texts, partial(_event, from_xml, "XML"))
        yield from source.blocks(events, has_line_numbers=False)
        if len(rest) > LINE_SIZE_BYTES_MAX:
            source.bad(next(numbers), too_long("event"))
            rest = rest[-len("<Event") :]
    if _XML_START.match(rest):
        source.bad(next(numbers), EventError("the XML ends inside an event", remedy="Export the log again."))


def _read_lines(parse: LineParser, what: str, source: Source) -> Iterator[Block]:
    return source.parsed_lines(partial(_event, parse, what), checks_bytes=False)


def _event(parse: LineParser, what: str, data: bytes) -> Event | None:
    event = parse(text := data.decode(errors="replace").strip("\0\r"))  # a log mixes its senders' encodings
    if event is None:
        remedy = "To search the lines as they are, use --input-format text."
        raise EventError(f"the line is not {what}", seen=text[:80], remedy=remedy)
    return event or None


def _audit_line(line: str) -> Event | None:
    return {} if line.startswith(_AUSEARCH_SEPARATORS) else auditd.parse(line)


def _syslog_line(line: str) -> Event:
    # Continuation lines and banners have no header, but may contain a keyword.
    return syslog.parse(line) or {"hostname": "", "program": "", "message": line}


def _has_program(line: str) -> bool:
    return bool((found := syslog.header(line)) and found["program"])


def _starts_with(fits: Callable[[str], Any], head: bytes) -> bool:
    lines = head.replace(b"\0", b"").lstrip().split(b"\n", _DETECTION_LINES)[:_DETECTION_LINES]
    return not lines[0].startswith((b"{", b"[")) and any(
        fits(line.decode(errors="replace")) for line in lines
    )


LOG_FORMATS = (
    Format("evtx", lambda head: head.startswith(b"ElfFile\0"), _read_evtx, is_binary=True),
    Format("windows-xml", lambda head: _XML_HEAD.match(head) is not None, _read_xml),
    Format(
        "auditd", partial(_starts_with, auditd.parse), partial(_read_lines, _audit_line, "an audit record")
    ),
    Format(
        "w3c",
        lambda head: head.lstrip().startswith((b"#Software:", b"#Version:", b"#Fields:")),
        lambda source: _read_lines(web.W3cParser(), "as #Fields describes it", source),
    ),
    Format(
        "zeek",
        lambda head: head.lstrip().startswith((b"#separator ", b"#fields\t")),
        lambda source: _read_lines(zeek.ZeekParser(), "as #fields describes it", source),
    ),
    Format("syslog", partial(_starts_with, _has_program), partial(_read_lines, _syslog_line, "syslog")),
    Format(
        "access-log",
        partial(_starts_with, web.parse_access),
        partial(_read_lines, web.parse_access, "in the common or combined log format"),
    ),
    Format("text", lambda _: False, partial(_read_lines, lambda line: {"message": line}, "text")),
)
