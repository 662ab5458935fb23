"""Converts a CloudEvent in binary mode to its structured JSON form, by the HTTP and Kafka bindings.

In binary mode, the event's attributes travel in headers, where rules cannot see them. After the conversion,
the same rule matches the event in either mode.
"""

import base64
import re
from collections.abc import Mapping
from contextlib import suppress
from encodings.aliases import aliases
from typing import Any, TypeAlias
from urllib.parse import unquote_to_bytes

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.documents import repair_text
from pubsub_cluster.protocol.batch.decode_rows import decode_event

Headers: TypeAlias = Mapping[str, bytes]
"""Of an HTTP request or a Kafka record, with names in lower case."""

OPENING_CLOUDEVENTS = ("auto", "cloudevents")
"""The values of the option that apply this conversion."""
_HTTP, _KAFKA = "ce-", "ce_"
_REQUIRED = ("specversion", "id", "source", "type")
_CHARSET = re.compile(r';\s*charset\s*=\s*"?([^\s";]+)', re.IGNORECASE)
_CHARSETS = {*aliases, *aliases.values()}  # not every codec: a sender must not choose one like punycode
_QUOTED = re.compile(rb'"((?:[^"\\]|\\.)*+)"')


def media_type(headers: Headers) -> bytes:
    """Return the content type without its parameters."""
    return headers.get("content-type", b"").partition(b";")[0].strip().lower()


def charset_of(content_type: str) -> str | None:
    """Return the character set that a content type names, or raise `EventError` if it is unknown."""
    if (found := _CHARSET.search(content_type)) and found[1].lower().replace("-", "_") not in _CHARSETS:
        raise EventError(
            "the charset is unknown", seen=found[1], remedy="Send UTF-8, or correct the charset."
        )
    return found and found[1]


def is_binary_mode(headers: Headers) -> bool:
    """Return whether the attributes are in the headers alone; structured mode may repeat them there."""
    has_attributes = f"{_HTTP}specversion" in headers or f"{_KAFKA}specversion" in headers
    return has_attributes and not media_type(headers).startswith(b"application/cloudevents")


def structured_event(headers: Headers, body: bytes) -> dict[str, Any]:
    """Return the attributes with the body as ``data``, or ``data_base64`` if it is not text.

    Raises
    ------
    EventError
        An attribute is missing or not UTF-8, or a body is not in its declared format or character set.
    """
    prefix = _HTTP if f"{_HTTP}specversion" in headers else _KAFKA
    event: dict[str, Any] = {
        name.removeprefix(prefix): _text(name, _unescaped(value) if prefix == _HTTP else value)
        for name, value in headers.items()
        if name.startswith(prefix)
    }
    if missing := [prefix + name for name in _REQUIRED if not event.get(name)]:
        raise EventError("the CloudEvent lacks required headers", seen=missing, remedy="Add them.")
    if "content-type" in headers:
        event["datacontenttype"] = _text("content-type", headers["content-type"])
    return event | (_data(body, media_type(headers), event.get("datacontenttype", "")) if body else {})


def _data(body: bytes, kind: bytes, content_type: str) -> dict[str, Any]:
    is_undeclared = kind in (b"", b"application/x-www-form-urlencoded")  # the latter is curl's default
    if is_undeclared or kind.endswith((b"/json", b"+json")):
        try:
            return {"data": decode_event(body, "json")}
        except EventError:
            if not is_undeclared:
                raise
    if is_undeclared or kind.startswith(b"text/") or kind.endswith((b"/xml", b"+xml")):
        if charset := charset_of(content_type):
            return {"data": _declared_text(body, charset)}
        with suppress(UnicodeDecodeError):
            return {"data": body.decode()}
    return {"data_base64": base64.b64encode(body).decode()}


def _declared_text(body: bytes, charset: str) -> str:
    with suppress(LookupError, UnicodeError):
        return repair_text(body.decode(charset))
    raise EventError(
        "the CloudEvent's data cannot be read in the charset of its content type",
        seen=charset,
        remedy="Send UTF-8, or correct the charset.",
    )


def _unescaped(value: bytes) -> bytes:
    if quoted := _QUOTED.fullmatch(value):
        value = re.sub(rb"\\(.)", rb"\1", quoted[1])
    return unquote_to_bytes(value)


def _text(name: str, value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise EventError("a header of the CloudEvent is not UTF-8", seen=name) from None
