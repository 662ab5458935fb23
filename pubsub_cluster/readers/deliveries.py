"""Converts the SNS messages and Lambda deliveries among a file's records to the events that filters see."""

from __future__ import annotations

import base64
from contextlib import suppress
from dataclasses import replace
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE, sns_event
from pubsub_cluster.readers.blocks import Block, parse_line
from pubsub_cluster.readers.source import Source, encode_record

_BASE64_MEMBERS = {"aws:kinesis": "data", "aws:kafka": "value", "SelfManagedKafka": "value"}


def with_delivered_events(block: Block, source: Source) -> Block:
    """Return a block of lines with its messages converted. Those of one delivery share its number."""
    convert = _sns_events if source.options.sns else _lambda_events
    numbers: list[int] = []
    lines: list[bytes] = []
    for number, line in block.numbered():
        try:
            events = convert(parse_line(line) or {})
        except EventError as error:
            source.bad(number, error)
            continue
        converted = list(map(encode_record, events)) or [line]
        lines += converted
        numbers += [number] * len(converted)
    return replace(block, numbers=numbers, lines=lines)


def _sns_events(record: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the events of a message or of a Lambda or SQS delivery; none for any other record."""
    events = [sns_event(each) for each in _listed(record.get("Records", record.get("Messages"))) or [record]]
    return events if any(ENVELOPE in each for each in events) else []


def _lambda_events(record: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the records of a Lambda delivery with their payloads decoded; none for any other record."""
    records = _listed(record.get("Records")) or [record]
    if isinstance(partitions := record.get("records"), dict):  # from Kafka
        source = {"eventSource": record.get("eventSource")}
        records = [source | each for listed in partitions.values() for each in _listed(listed)]
    is_delivery = all(isinstance(each.get("eventSource"), str) for each in records)
    return list(map(_with_payload, records)) if is_delivery else []


def _with_payload(record: dict[str, Any]) -> dict[str, Any]:
    if isinstance(inner := record.get("kinesis"), dict):
        record = record | inner
    member = "body" if record["eventSource"] == "aws:sqs" else _BASE64_MEMBERS.get(record["eventSource"], "")
    if isinstance(text := record.get(member), str):
        with suppress(ValueError, EventError):  # a payload that is not JSON stays text
            record = record | {
                member: text if member == "body" else base64.b64decode(text, validate=True).decode()
            }
            record[member] = parse_line(record[member].encode()) or record[member]
    return record


def _listed(value: Any) -> list[dict[str, Any]]:
    return value if isinstance(value, list) and all(isinstance(each, dict) for each in value) else []
