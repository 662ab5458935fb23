"""Decodes one message, an HTTP body or a Kafka record, with the same code that reads files.

A message is unpacked, freed of its framing and split into documents, and then its envelopes are opened. Plain
JSON needs none of these steps, so callers first ask `is_plain` and pass such a message on unchanged.
"""

import codecs
import io
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

import msgspec

from pubsub_cluster.base.errors import CallerError, EventError, LimitError
from pubsub_cluster.language.cells import RowLine
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS
from pubsub_cluster.readers import framing
from pubsub_cluster.readers.compression import Allowance
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES
from pubsub_cluster.readers.encodings import decode_text, encoding_of, is_unmarked_utf16
from pubsub_cluster.readers.envelopes.cloudevents import (
    OPENING_CLOUDEVENTS,
    Headers,
    is_binary_mode,
    media_type,
    structured_event,
)
from pubsub_cluster.readers.envelopes.table import Entry, Opener, envelope_of, may_hold, starts_like_envelope
from pubsub_cluster.readers.formats.json_cursor import JsonCursor
from pubsub_cluster.readers.formats.json_text import ADJACENT_OBJECTS, is_documents
from pubsub_cluster.readers.source import encode_record

ARRAY_START = re.compile(rb"(\xef\xbb\xbf)?\s*+\[")
_ARRAY_HEAD_BYTES = 2 << 10
_OBJECT_LINE = re.compile(rb"\n\{.*\}\r?$", re.MULTILINE)
_CLOSING = ord("}")
_has_adjacent = ADJACENT_OBJECTS.search


class Decoded(NamedTuple):
    """The events of a message.

    Attributes
    ----------
    entries : list of Entry
        Not yet validated, unless they come from an envelope.
    documents : list of int, optional
        If an envelope was opened: for each entry, the position of its document in the message.
    unopened : str, optional
        The name of an envelope that was left as it is, because the option was not given.
    notes : sequence of str
        On the control messages that were left out.
    """

    entries: list[Entry]
    documents: list[int] | None = None
    unopened: str | None = None
    notes: Sequence[str] = ()


def is_plain(body: bytes, envelope: str | None) -> bool:
    """Return whether a body is one object per line, with no envelope to open or to warn of.

    Without the option, only the first line is read.
    """
    end = body.find(b"\n")
    first = body if end < 0 else body[:end].rstrip()
    if first[:1] != b"{" or first[-1] != _CLOSING or _has_adjacent(first):
        return False
    if envelope is None:
        return not starts_like_envelope(first) or envelope_of(first) is None
    return not may_hold(body, envelope)


def is_plain_array(body: bytes, envelope: str | None) -> bool:
    """Return whether a body starts as an array, with no envelope to open or to warn of."""
    looked_at = body[:_ARRAY_HEAD_BYTES] if envelope is None else body
    return ARRAY_START.match(body) is not None and not may_hold(looked_at, envelope)


def decode_message(
    body: bytes, headers: Headers, envelope: str | None, size_bytes_max: int, events_max: int
) -> Decoded:
    """Return the events of a message; a bad one keeps its place, with its error.

    Raises
    ------
    CallerError, EventError, LimitError
        The message as a whole cannot be read, or unpacks to too many bytes or events.
    """
    is_cloud_event = is_binary_mode(headers)
    if is_cloud_event and envelope in OPENING_CLOUDEVENTS:
        if media_type(headers).endswith((b"/json", b"+json")):
            body = _json_text(Allowance(size_bytes_max).unpacked(body), headers)
        return Decoded([Entry(encode_record(structured_event(headers, body)))])
    text = _json_text(Allowance(size_bytes_max).unpacked(body), headers)
    entries = list(islice(_split(text), events_max + 1))
    if len(entries) > events_max:
        raise too_many_events(events_max)
    if envelope is None:
        unopened = "cloudevents" if is_cloud_event else envelope_of(entries[0].text) if entries else None
        return Decoded(entries, unopened=unopened)
    if not may_hold(text, envelope):
        return Decoded(entries)
    opener = Opener(envelope, size_bytes_max)
    events: list[Entry] = []
    documents: list[int] = []
    is_opened = False
    for document_idx, entry in enumerate(entries):
        opened = opener.entries(entry.text, events_max + 1)
        is_opened |= opened is not None
        events += [entry] if opened is None else opened
        if len(events) > events_max:
            raise too_many_events(events_max)
        documents += [document_idx] * (len(events) - len(documents))
    return Decoded(events, documents if is_opened else None, notes=opener.notes)


def too_many_events(events_max: int) -> LimitError:
    """Return the error for a message whose events were counted only up to the limit."""
    return LimitError(
        "too many events in one batch",
        seen=f"more than {events_max:,}",
        limit=events_max,
        remedy="Split it into several requests.",
        limit_name="events_per_batch_max",
    )


def _json_text(body: bytes, headers: Headers) -> bytes:
    """Return the JSON in a body, as UTF-8."""
    if framing.is_registry_json(body):
        return b"".join(framing.without_registry_prefixes([body]))
    if encoding_of(body) != "utf-8":
        with suppress(UnicodeDecodeError):
            if (text := decode_text(body)).lstrip().startswith(("{", "[")):
                return text.encode()
    if is_unmarked_utf16(body):
        raise EventError("the message seems to be UTF-16 without a byte order mark", remedy="Send UTF-8.")
    if body.startswith(b"\0") and len(body) >= framing.REGISTRY_PREFIX_BYTES:
        raise EventError(
            "the data after Schema Registry's prefix is not a JSON object; it may be Avro or Protobuf",
            seen=f"schema id {int.from_bytes(body[1 : framing.REGISTRY_PREFIX_BYTES])}",
            remedy="Convert the records to JSON, or produce them with the JSON Schema serializer.",
        )
    is_declared = media_type(headers) == b"application/x-www-form-urlencoded"
    if framing.is_payload_form(body) or (is_declared and framing.is_form(body)):
        return framing.form_line(body)
    return body.removeprefix(codecs.BOM_UTF8)


def _split(text: bytes) -> Iterator[Entry]:
    """Yield the elements of arrays, the documents, or the lines of JSON."""
    text = text if type(text) is RowLine else text.strip()
    is_array = text.startswith(b"[")
    if not is_array and _is_one_value(text):
        yield Entry(text)
    elif is_array or is_documents(text[: max(SAMPLE_SIZE_BYTES, len(text.partition(b"\n")[0]))]):
        yield from _values(text, is_array)
    else:
        yield from _lines(text)


def _lines(text: bytes) -> Iterator[Entry]:
    return map(Entry, filter(None, map(bytes.strip, io.BytesIO(text))))


def _values(text: bytes, is_array: bool) -> Iterator[Entry]:
    # A byte that is not UTF-8 refuses only its own event.
    cursor = JsonCursor(iter([text]), errors="surrogateescape")
    try:
        for value in cursor.records([]):
            if isinstance(value, str):
                yield Entry(value.encode(errors="surrogateescape"))
    except EventError as error:
        reason = error.condition.removeprefix("the file is not valid JSON ")
        if is_array:
            raise CallerError(
                "the JSON array of events is not well formed",
                seen=reason,
                remedy="Send one object per line, so that only the invalid lines are rejected.",
            ) from None
        rest = cursor.rest().encode(errors="surrogateescape")
        if _OBJECT_LINE.search(rest):  # NDJSON after all, where a bad line affects no other
            yield from _lines(rest)
            return
        refusal = EventError("the rest of the message is not valid JSON", seen=reason, remedy=error.remedy)
        yield Entry(rest, refusal)


def _is_one_value(text: bytes) -> bool:
    try:
        msgspec.json.decode(text, type=msgspec.Raw)  # validates, and builds nothing
    except DECODE_ERRORS:
        return False
    return True
