"""Converts the SNS messages among a file's records to events."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE, sns_event
from pubsub_cluster.readers.blocks import Block, parse_line
from pubsub_cluster.readers.source import Source, encode_record


def with_sns_events(block: Block, source: Source) -> Block:
    """Return a block of lines with its messages converted. Those of one delivery share its number."""
    numbers: list[int] = []
    lines: list[bytes] = []
    for number, line in block.numbered():
        try:
            events = _events(parse_line(line) or {})
        except EventError as error:
            source.bad(number, error)
            continue
        converted = list(map(encode_record, events)) or [line]
        lines += converted
        numbers += [number] * len(converted)
    return replace(block, numbers=numbers, lines=lines)


def _events(record: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the events of a message or of a Lambda or SQS delivery; none for any other record."""
    listed = record.get("Records", record.get("Messages"))
    is_delivery = isinstance(listed, list) and all(isinstance(each, dict) for each in listed)
    events = [sns_event(each) for each in (listed if listed and is_delivery else [record])]
    return events if any(ENVELOPE in each for each in events) else []
