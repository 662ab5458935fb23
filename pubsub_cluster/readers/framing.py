"""Removes the framing that senders put around JSON: Schema Registry's prefix, and form encoding.

Framing is recognised by content, because the content type is unreliable: ``curl -d`` labels JSON as a form. A
form that carries no JSON becomes an event with the form's own fields.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any
from urllib.parse import parse_qsl

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.cells import NUMBER, TRUTH, Further, Row, line_of
from pubsub_cluster.readers.blocks import parse_line
from pubsub_cluster.readers.numerals import marks_of, parse_number, split_amount
from pubsub_cluster.readers.truth_values import TRUTH_VALUES

REGISTRY_PREFIX_BYTES = 5
"""A zero, and the schema's id as four bytes."""
FORM_FIELDS_MAX = 10_000

# An id is never 0, and in UTF-16 a zero follows the brace.
_REGISTRY_JSON = re.compile(rb'\0(?!\0{4}).{4}[\s\[]*+\{\s*+["}]', re.DOTALL)
_REGISTRY_PREFIX = re.compile(rb"\0.{0,4}", re.DOTALL)
_PAYLOAD_FORM = re.compile(rb"payload=(%7B|\{)", re.IGNORECASE)
is_form = re.compile(rb"[\w.%+*~-][\w.%+*~\[\]-]*+=\S*+\s*+").fullmatch
"""Whether a body can be a form. Its content type does not tell: `curl -d` gives it to JSON."""


def is_registry_json(head: bytes) -> bool:
    """Return whether JSON follows Schema Registry's prefix."""
    return _REGISTRY_JSON.match(head) is not None


def without_registry_prefixes(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Remove the prefix of each record from a stream. JSON itself has no zero bytes."""
    rest = b""
    for chunk in chunks:
        data = rest + chunk
        prefixes = _REGISTRY_PREFIX.findall(data)
        rest = prefixes[-1] if prefixes and len(prefixes[-1]) < REGISTRY_PREFIX_BYTES else b""
        yield _REGISTRY_PREFIX.sub(b"", data)
    yield rest


def is_payload_form(head: bytes) -> bool:
    """Return whether a form starts with JSON in the field ``payload``, as GitHub and Slack send it."""
    return _PAYLOAD_FORM.match(head) is not None


def form_line(form: bytes) -> bytes:
    """Return the JSON object in a form's only field ``payload``, or else its fields as text.

    Like a cell, a field has no type. It is also the number or truth value it spells.

    Raises
    ------
    EventError
        The form is not UTF-8 or has too many fields, or its payload is not valid JSON.
    """
    try:
        pairs = parse_qsl(form.strip().decode(), True, errors="strict", max_num_fields=FORM_FIELDS_MAX)
    except ValueError as error:
        limit = f"UTF-8, and {FORM_FIELDS_MAX:,} fields"
        raise EventError("the form cannot be read", seen=str(error), limit=limit) from None
    fields: dict[str, list[Any]] = {}
    for name, value in pairs:
        fields.setdefault(name, []).append(value)
    if (text := fields.get("payload", [""])[0]).lstrip().startswith("{"):
        try:
            fields["payload"][0] = payload = parse_line(text.encode()) or {}
        except EventError:
            remedy = "Percent-encode it: with curl, --data-urlencode payload@FILE."
            raise EventError("the form's payload is not valid JSON", seen=text[:80], remedy=remedy) from None
        if len(pairs) == 1:
            return msgspec.json.encode(payload)
    event: dict[str | Further, Any] = {}
    for name, values in fields.items():
        event[name] = values[0] if len(values) == 1 else values
        if isinstance(text := event[name], str):
            numeral = split_amount(text.strip())[0]
            marks = marks_of(numeral)  # browsers and programs write a point, if the mark is ambiguous
            event[Further(name, NUMBER)] = parse_number(numeral, marks[0]) if marks else None
            event[Further(name, TRUTH)] = TRUTH_VALUES.get(text.strip().lower())
    return line_of(Row.of(event))
