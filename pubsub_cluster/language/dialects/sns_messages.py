"""Converts SNS messages to events. SNS sends numbers, arrays and the body as strings."""

import contextlib
import json
import math
import warnings
from collections.abc import Mapping
from typing import Any

import msgspec

from pubsub_cluster.base.errors import EventError

ENVELOPE = "$sns"
"""The member of an event that holds all of the message but its attributes."""
HAS_OBJECT = "MessageIsObject"
URL_SHOWN_MAX = 2_048
_CONFIRMATIONS = {
    "SubscriptionConfirmation": "confirm the subscription",
    "UnsubscribeConfirmation": "subscribe again",
}


def sns_event(message: Mapping[str, Any]) -> dict[str, Any]:
    """Return an SNS message as an event for filters of the ``sns`` dialect.

    `message` is a notification, its Lambda or SQS record, or the arguments of ``Publish``. Its attributes
    become fields, and the rest goes under ``$sns``. Anything else is returned unchanged.

    Lambda labels numbers and arrays as strings. In its records, a string that spells an array becomes that
    array, and one that spells a number has both values.

    A ``SubscriptionConfirmation`` or ``UnsubscribeConfirmation`` is not an event, and should not be matched.
    It causes a warning with its ``SubscribeURL``.

    Raises
    ------
    EventError
        An attribute's value does not have its declared type.
    """
    event = converted(message)
    if isinstance(found := event.get(ENVELOPE), dict) and (text := confirmation_text(found)) is not None:
        warnings.warn(f"this is not an event but {text}", stacklevel=2)
    return event


def confirmation_text(message: Mapping[str, Any]) -> str | None:
    """Describe a confirmation with its URL, which is quoted and never fetched; None for other messages."""
    kind, url = message.get("Type"), message.get("SubscribeURL")
    if not (isinstance(kind, str) and kind in _CONFIRMATIONS and isinstance(url, str)):
        return None
    return (
        f"an SNS {kind}. Its signature was not checked. To {_CONFIRMATIONS[kind]}, make sure that its "
        f"SubscribeURL belongs to SNS and to your topic, and open it: {json.dumps(url[:URL_SHOWN_MAX])}"
    )


def converted(message: Mapping[str, Any]) -> dict[str, Any]:
    """Return what `sns_event` does, for a caller that deals with confirmations itself."""
    found = _notification(message)
    if found is None:
        return dict(message)
    attributes, body = found.pop("MessageAttributes", None) or {}, decoded_json(found.get("Message"))
    if not isinstance(attributes, Mapping):
        raise EventError("MessageAttributes is not an object", seen=attributes)
    found[HAS_OBJECT] = isinstance(body, dict)
    if found[HAS_OBJECT]:
        found["Message"] = body
    values = ((name, _value(name, typed)) for name, typed in attributes.items())
    if "Sns" in message:
        values = ((name, _with_lost_type(value)) for name, value in values)
    return {name: value for name, value in values if value is not None} | {ENVELOPE: found}


def is_queued(record: Mapping[str, Any]) -> bool:
    """Return whether a record is an SQS message."""
    return "ReceiptHandle" in record or "receiptHandle" in record


def is_notification(record: Mapping[str, Any]) -> bool:
    """Return whether a record is or holds an SNS message. A raw delivery to SQS shows no sign of that."""
    return _notification(record, may_be_raw=False) is not None


def _notification(record: Mapping[str, Any], may_be_raw: bool = True) -> dict[str, Any] | None:
    body = record.get("Body", record.get("body"))
    inner = decoded_json(body) if is_queued(record) else record.get("Sns", record)
    if isinstance(inner, Mapping) and (
        "MessageAttributes" in inner or inner.keys() >= {"Message", "TopicArn"}
    ):
        return dict(inner)
    if may_be_raw and is_queued(record):
        attributes = record.get("MessageAttributes", record.get("messageAttributes"))
        return {"Message": body, "MessageAttributes": attributes}
    return None


def _value(name: str, typed: Any) -> Any:
    """Return an attribute's value; None for a binary one, which SNS ignores."""
    if not isinstance(typed, Mapping):
        return typed
    kind = str(typed.get("Type") or typed.get("DataType") or typed.get("dataType"))
    value = typed.get("Value", typed.get("StringValue", typed.get("stringValue")))
    if kind.endswith(".Array"):
        if isinstance(items := decoded_json(value), list):
            return items
    elif kind.startswith("Number"):
        for convert in (int, float):
            with contextlib.suppress(ValueError, OverflowError):
                if math.isfinite(number := convert(str(value))):
                    return number
    else:
        return None if kind.startswith("Binary") else value
    raise EventError(f"the message attribute {name!r} does not have its type", seen=value, limit=kind)


def _with_lost_type(value: Any) -> Any:
    spelled = decoded_json(value) if isinstance(value, str) else None
    if isinstance(spelled, list) and spelled and not any(isinstance(one, list | dict) for one in spelled):
        return spelled
    return [value, spelled] if type(spelled) in (int, float) else value


def decoded_json(value: Any) -> Any:
    """Return the value that a string spells, or None if it is not JSON. Other values stay as they are."""
    try:
        return msgspec.json.decode(value) if isinstance(value, str) else value
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None
