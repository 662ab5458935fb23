"""Converts one entry of an AWS request or delivery to the events that AWS's filters see.

Each ``open_`` function returns None for an entry of another kind, and raises `EventError` for a bad one.
"""

import base64
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, NamedTuple, TypeAlias

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.lambda_filters import BINARY, BROKER_CONTEXT, JSON, TEXT
from pubsub_cluster.language.dialects.sns_messages import converted, is_notification, is_queued
from pubsub_cluster.readers.blocks import object_in
from pubsub_cluster.readers.compression import Allowance

Event: TypeAlias = dict[str, Any]

LOG_CONTEXT = "$cloudwatch"
"""The member of an event that holds all of a log event but its message."""
_GZIP_BASE64 = "H4sI"
_LISTS = ("Records", "Messages", "Entries", "PublishBatchRequestEntries")
_SQS_NAMES = {
    "MessageId": "messageId",
    "ReceiptHandle": "receiptHandle",
    "Body": "body",
    "MessageBody": "body",
    "Attributes": "attributes",
    "MessageAttributes": "messageAttributes",
    "MD5OfBody": "md5OfBody",
}
_ATTRIBUTE_MEMBERS = ("DataType", "StringValue", "BinaryValue", "StringListValues", "BinaryListValues")
_BROKER_PAYLOADS = {
    "aws:kafka": "value",
    "SelfManagedKafka": "value",
    "aws:mq": "data",
    "aws:amq": "data",
    "aws:rmq": "data",
}
_SEND_MEMBERS = {
    "QueueUrl",
    "Id",
    "MessageBody",
    "DelaySeconds",
    "MessageAttributes",
    "MessageSystemAttributes",
    "MessageDeduplicationId",
    "MessageGroupId",
}
_FIREHOSE_SOURCE = "aws:firehose"
_KINESIS_NAMES = {
    "Data": "data",
    "PartitionKey": "partitionKey",
    "SequenceNumber": "sequenceNumber",
    "ApproximateArrivalTimestamp": "approximateArrivalTimestamp",
}
_PUT_REQUIRED = {"Source": "source", "DetailType": "detail-type", "Detail": "detail"}
_PUT_NAMES = _PUT_REQUIRED | {"Resources": "resources", "Time": "time"}
_PUT_MEMBERS = {*_PUT_NAMES, "EventBusName", "TraceHeader"}


class Context(NamedTuple):
    """`is_named` says that the user has named the envelope, so that weaker signs of it suffice."""

    is_named: bool
    allowance: Allowance


def entries_of(document: Event) -> list[Any]:
    """Return the entries of a batch, each with what it needs from the batch; otherwise the document."""
    if (messages := _broker_messages(document)) is not None:
        return _with(document, "eventSourceArn", _with(document, "eventSource", messages))
    if _is_firehose(document):
        return _with({"eventSource": _FIREHOSE_SOURCE}, "eventSource", document["records"])
    for name in _LISTS:
        if isinstance(entries := document.get(name), list) and entries:
            return _with(document, "TopicArn", entries)
    return [document]


def is_empty_broker_delivery(document: Event) -> bool:
    """Return whether a document is Lambda's delivery from Kafka or Amazon MQ, without any message."""
    source = document.get("eventSource", "aws:rmq")
    return isinstance(source, str) and source in _BROKER_PAYLOADS and _broker_messages(document) == []


def open_sns(entry: Event, context: Context) -> list[Event] | None:
    """Open a notification, its Lambda or SQS record, or the arguments of ``Publish`` or ``PublishBatch``."""
    if not context.is_named and _is_sent_to_queue(entry):  # it has MessageAttributes too
        return None
    if context.is_named and entry.keys() == {"Id", "Message"}:  # listed without its topic
        entry = entry | {"MessageAttributes": {}}
    return [converted(entry)] if is_notification(entry) or (context.is_named and is_queued(entry)) else None


def open_sqs(entry: Event, _: Context) -> list[Event] | None:
    """Open a Lambda record, a message from ``ReceiveMessage``, or one for ``SendMessage`` or its batch."""
    if not (is_queued(entry) or _is_sent_to_queue(entry) or entry.get("eventSource") == "aws:sqs"):
        return None
    event = _renamed(entry, _SQS_NAMES)
    if isinstance(body := event.get("body"), str):
        event["body"] = object_in(body.encode(), body)
    if isinstance(attributes := entry.get("MessageAttributes"), dict):
        event["messageAttributes"] = {name: _in_both_spellings(each) for name, each in attributes.items()}
    return [event]


def open_kinesis(entry: Event, context: Context) -> list[Event] | None:
    """Open a record of Lambda, Firehose, ``GetRecords`` or ``PutRecords``."""
    event = _kinesis_record(entry)
    return None if event is None else [_with_payload(event, "data", context)]


def open_lambda(entry: Event, context: Context) -> list[Event] | None:
    """Open a record from any of Lambda's event sources."""
    source = entry.get("eventSource")
    if isinstance(source, str) and source in _BROKER_PAYLOADS:
        return [_broker_record(entry, _BROKER_PAYLOADS[source], context)]
    if not (isinstance(source, str) and source.startswith("aws:")):
        return None
    return open_sqs(entry, context) or open_kinesis(entry, context) or [entry]


def open_put_events(entry: Event, context: Context) -> list[Event] | None:
    """Open an entry of EventBridge's ``PutEvents``."""
    missing = [name for name in _PUT_REQUIRED if name not in entry]
    if len(missing) > 1 or not entry.keys() <= _PUT_MEMBERS:
        return None
    if missing == ["DetailType"] and not (context.is_named or str(entry["Detail"]).startswith("{")):
        return None  # Source and Detail are ordinary names
    if missing:
        raise EventError(f"the PutEvents entry has no {missing[0]}", limit=list(_PUT_REQUIRED))
    event: Event = {"resources": []} | _renamed(entry, _PUT_NAMES)
    if isinstance(detail := entry["Detail"], str):
        event["detail"] = object_in(detail.encode())
    if not isinstance(event["detail"], dict):
        raise EventError("the Detail of a PutEvents entry is not a JSON object", seen=str(detail)[:80])
    if type(seconds := entry.get("Time")) in (int, float):  # as the SDKs send it
        try:
            event["time"] = datetime.fromtimestamp(entry["Time"], UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        except ValueError, OverflowError, OSError:
            raise EventError("the Time of a PutEvents entry is not in epoch seconds", seen=seconds) from None
    return [event]


def open_cloudwatch_logs(entry: Event, context: Context) -> Iterable[Any] | None:
    """Open a subscription's batch, also within a Lambda or Kinesis record, or the result of a log search."""
    if isinstance(packed := entry.get("awslogs"), dict) and isinstance(packed.get("data"), str):
        entry = _with_payload(packed, "data", context)["data"]
        if not (isinstance(entry, dict) and isinstance(entry.get("logEvents"), list)):
            raise EventError("awslogs.data is not a batch of log events in gzip and base64")
    elif (record := _kinesis_record(entry)) is not None and str(record["data"]).startswith(_GZIP_BASE64):
        event = _with_payload(record, "data", context)
        if not (isinstance(event["data"], dict) and _is_log_batch(event["data"])):
            return [event]  # `open_kinesis` would unpack it again
        entry = event["data"]
    if _is_log_batch(entry) or (context.is_named and _has_log_events(entry.get("logEvents"))):
        shared = {name: value for name, value in entry.items() if name != "logEvents"}
        return (log_event(each, shared) for each in entry["logEvents"])
    if _has_log_events(entry.get("events")) and (
        context.is_named or not entry["events"][0].keys().isdisjoint(("logStreamName", "ingestionTime"))
    ):
        return (log_event(each, {}) for each in entry["events"])
    return None


def _broker_messages(document: Event) -> list[Any] | None:
    """Return the messages of Lambda's delivery from Kafka or Amazon MQ; None for any other document."""
    if isinstance(partitions := document.get("records"), dict) and "eventSource" in document:
        return [entry for each in partitions.values() for entry in _as_list(each)]
    if isinstance(queues := document.get("rmqMessagesByQueue"), dict):
        # Pipes gives a message's queue in `eventSourceKey`. Not every delivery has `eventSource`.
        return [
            {"eventSource": "aws:rmq", "eventSourceKey": key} | entry if isinstance(entry, dict) else entry
            for key, each in queues.items()
            for entry in _as_list(each)
        ]
    if isinstance(messages := document.get("messages"), list) and document.get("eventSource") in (
        "aws:mq",
        "aws:amq",
    ):
        return messages
    return None


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _broker_record(entry: Event, member: str, context: Context) -> Event:
    """Decode a message of Kafka or Amazon MQ, and add its format and source for filters."""
    event, known = _with_payload(entry, member, context), {}
    if isinstance(event.get(member), dict):
        known["format"] = JSON
    elif isinstance(event.get(member), str):
        known["format"] = BINARY if event is entry else TEXT
    match entry:
        case {"eventSource": "aws:rmq", "eventSourceKey": str(key)}:  # the queue and the virtual host
            known["queue"] = key.rpartition("::")[0] or key
        case {"destination": {"physicalName": str(name)} | {"physicalname": str(name)}}:
            known["queue"] = name
    arn = {"eventSourceARN": entry["eventSourceArn"]} if "eventSourceArn" in entry else {}
    return arn | event | {BROKER_CONTEXT: known}


def _in_both_spellings(attribute: Any) -> Any:
    """Add Lambda's names, such as ``stringValue``, to an SQS attribute. Rules may use those of SQS too."""
    if not isinstance(attribute, dict):
        return attribute
    names = [name for name in _ATTRIBUTE_MEMBERS if name in attribute]
    return {name[0].lower() + name[1:]: attribute[name] for name in names} | attribute


def _is_sent_to_queue(entry: Event) -> bool:
    return "MessageBody" in entry and len(entry) > 1 and entry.keys() <= _SEND_MEMBERS


def _is_firehose(document: Event) -> bool:
    """Return whether a document is Firehose's request to an HTTP endpoint or to a Lambda function."""
    records = document.get("records")
    first = records[0] if isinstance(records, list) and records else None
    if not (isinstance(first, dict) and "data" in first):
        return False
    return "deliveryStreamArn" in document or ("requestId" in document and len(first) == 1)


def _is_log_batch(document: Event) -> bool:
    return "logGroup" in document and (
        document.get("logEvents") == [] or _has_log_events(document.get("logEvents"))
    )


def _has_log_events(found: Any) -> bool:
    return isinstance(found, list) and bool(found) and isinstance(found[0], dict) and "message" in found[0]


def log_event(logged: Any, shared: Event) -> Any:
    """Return the fields of a log event's message, and the rest under `LOG_CONTEXT`."""
    if not isinstance(logged, dict):
        return logged
    rest = shared | logged
    message = rest.pop("message", None)
    fields = object_in(message.encode()) if isinstance(message, str) else None
    return (fields or {"message": message}) | {LOG_CONTEXT: rest}


def _kinesis_record(entry: Event) -> Event | None:
    if entry.get("eventSource") in ("aws:kinesis", _FIREHOSE_SOURCE):
        inner = entry.get("kinesis")
        return {"data": None} | entry | (inner if isinstance(inner, dict) else {})
    if isinstance(entry.get("Data"), str) and "PartitionKey" in entry:
        return _renamed(entry, _KINESIS_NAMES)
    return None


def _with_payload(record: Event, member: str, context: Context) -> Event:
    """Decode a member in base64. One that is not JSON becomes text, and one that is not text stays."""
    if not isinstance(encoded := record.get(member), str):
        return record
    with suppress(ValueError):
        payload = context.allowance.unpacked(base64.b64decode(encoded, validate=True))
        return record | {member: object_in(payload, payload.decode())}
    return record


def _renamed(entry: Event, names: dict[str, str]) -> Event:
    return {names.get(name, name): value for name, value in entry.items()}


def _with(document: Event, name: str, entries: list[Any]) -> list[Any]:
    if name not in document:
        return entries
    return [{name: document[name]} | each if isinstance(each, dict) else each for each in entries]
