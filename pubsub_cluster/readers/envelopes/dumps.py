"""JSON as tools dump it: in a member of kcat's output, in a cell of CloudWatch's CSV, or after a key."""

from __future__ import annotations

import re
from dataclasses import replace

from pubsub_cluster.language.cells import shown
from pubsub_cluster.readers.blocks import Block, object_in, parse_line
from pubsub_cluster.readers.envelopes.aws import Context, Event, log_event
from pubsub_cluster.readers.source import encode_record

is_log_table = re.compile(rb'"?@?timestamp"?,"?@?message"?[,\r\n]').match
_KEYED = re.compile(rb'([^{"\n]*)[\t ](\{\s*".*\})\s*$', re.MULTILINE)


def open_kcat(entry: Event, _: Context) -> list[Event] | None:
    """Open a record of ``kcat -J``. One without a JSON object, such as a tombstone, stays as it is."""
    if not entry.keys() >= {"topic", "partition", "offset", "tstype", "payload"}:
        return None
    rest = dict(entry)
    payload = rest.pop("payload")
    fields = object_in(payload.encode()) if isinstance(payload, str) else payload
    return [fields | {"$kafka": rest}] if isinstance(fields, dict) else None


def opened_log_table(block: Block) -> Block:
    """Give the rows of a download from CloudWatch's console the form of its other log events."""
    rows = (parse_line(line) or {} for line in block.lines)
    named = ({key.removeprefix("@"): cell for key, cell in shown(row).items()} for row in rows)
    return replace(block, lines=[encode_record(log_event(row, {})) for row in named])


def is_keyed(head: bytes) -> bool:
    """Return whether the first line is a key and a JSON object."""
    return _KEYED.match(head.lstrip()) is not None


def keyed_event(line: bytes) -> Event:
    """Parse a line as Kafka's console consumer and ``mosquitto_sub -v`` print it."""
    key, brace, rest = line.partition(b"{")
    return (parse_line(brace + rest or line) or {}) | {"$key": key.decode().strip()}
