"""Takes JSON events out of the output of tools that dump them.

kcat puts the event into a member of its own record, CloudWatch's console into a cell of CSV, and Kafka's
console consumer after a key. With this module, users can try their rules on such a dump as it is.
"""

import json
import re
from dataclasses import replace
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.blocks import Block, object_in, parse_line
from pubsub_cluster.readers.envelopes.aws import Context, Event, log_event
from pubsub_cluster.readers.source import encode_record

is_log_table = re.compile(rb'"?@?timestamp"?,"?@?message"?[,\r\n]').match
_KEYED = re.compile(rb'(?:[^{"\n]*[\t :,;|-]|[^"\n]*\t)\{\s*".*\}\s*$')
_TOMBSTONES = re.compile(rb"(?:[^\s,]+[\t:;|-]null\r?\n)*")
_LATER_KEYED = re.compile(rb'^[^\s{"]+[\t ]\{\s*".*\}\s*$', re.MULTILINE)
_AFTER_JSON_KEY = re.compile(r"[\t:;|-](?=\{|null\s*$)")
_KEY = re.compile(rb"([^\"]*?)\t(?=\{|null\s*$)|([^{]*?)[ :,;|-]?(?=\{)|([^{]*)[\t :,;|-](?=null\s*$)")
_starts_like_events = re.compile(r"\s*(\[\s*)?\{").match


def open_kcat(entry: Event, _: Context) -> list[Any] | None:
    """Open a record of ``kcat -J``. A payload that is not JSON events stays in its field."""
    if not entry.keys() >= {"topic", "partition", "offset", "tstype", "payload"}:
        return None
    rest = dict(entry)
    payload = rest.pop("payload")
    if isinstance(payload, str) and _starts_like_events(payload):
        if (found := object_in(b'{"payload":%b}' % payload.encode())) is None:
            raise EventError("the record's payload is not JSON", seen=payload[:80])
        payload = found["payload"]
    is_batch = isinstance(payload, list) and payload and isinstance(payload[0], dict)
    events = payload if is_batch else [{} if payload is None else payload]
    return [(one if isinstance(one, dict) else {"payload": one}) | {"$kafka": rest} for one in events]


def opened_log_table(block: Block) -> Block:
    """Give the rows of a download from CloudWatch's console the form of its other log events."""
    rows = (parse_line(line) or {} for line in block.lines)
    named = ({key.removeprefix("@"): cell for key, cell in row.items()} for row in rows)
    return replace(block, lines=[encode_record(log_event(row, {})) for row in named])


def has_json_key(head: bytes) -> bool:
    """Return whether the first line has a key in JSON, which must not pass for an event."""
    line = head.lstrip().partition(b"\n")[0]
    return line.startswith(b"{") and _json_key(line) is not None


def is_keyed(head: bytes) -> bool:
    """Return whether the first line, after any tombstones, is a key and a JSON object."""
    line = _TOMBSTONES.sub(b"", head.lstrip(), 1).partition(b"\n")[0]
    return bool(_KEYED.match(line) or _json_key(line))


def has_keyed_lines(head: bytes) -> bool:
    """Return whether many lines are; so may be the rows of a table."""
    return 4 * len(_LATER_KEYED.findall(head)) > head.count(b"\n")


def keyed_event(line: bytes) -> Event:
    """Parse a line as Kafka's console consumer and ``mosquitto_sub -v`` print it."""
    if (pair := _json_key(line)) is None:
        found = _KEY.match(line)
        pair = (b"".join(found.groups(b"")).decode().strip(), line[found.end() :]) if found else ("", line)
    key, value = pair
    return ({} if value.strip() == b"null" else parse_line(value) or {}) | {"$key": key}


def _json_key(line: bytes) -> tuple[Any, bytes] | None:
    if not line.startswith((b"{", b'"')):
        return None
    try:
        key, end = json.JSONDecoder().raw_decode(text := line.decode(errors="replace"))
    except ValueError, RecursionError:
        return None
    return (key, text[end + 1 :].encode()) if _AFTER_JSON_KEY.match(text, end) else None
