"""The envelopes that are JSON documents, and how each is recognised and opened.

Only a document with an envelope's marker is decoded, so plain JSON reaches the compiled scanner as it is.
"""

import functools
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.readers.blocks import object_in
from pubsub_cluster.readers.compression import UNPACKED_SIZE_BYTES_MAX, Allowance
from pubsub_cluster.readers.envelopes import aws, control, dumps
from pubsub_cluster.readers.source import encode_record


class Envelope(NamedTuple):
    """One kind of envelope. Names are separated by spaces.

    Attributes
    ----------
    open : callable
        Returns the events of an entry, or None if the entry is of another kind.
    markers : str
        Patterns of strings, one of which is in every such document.
    first_members : str
        Other members that such a document may start with.
    weak_markers : str
        Further markers, which count only if the user has named the envelope.
    """

    open: Callable[[aws.Event, aws.Context], Iterable[Any] | None]
    markers: str
    first_members: str
    weak_markers: str = ""


_STREAM_MARKERS = r'PartitionKey aws:kinesis deliveryStreamArn records"\s*+:\s*+\[\s*+\{\s*+"data'
TABLE = {
    "cloudwatch-logs": Envelope(
        aws.open_cloudwatch_logs,
        f"awslogs logEvents logStreamName ingestionTime {_STREAM_MARKERS}",
        "messageType owner logGroup searchedLogStreams events nextToken nextForwardToken",
        "events",
    ),
    "sns": Envelope(
        aws.open_sns,
        "TopicArn MessageAttributes ReceiptHandle receiptHandle",
        "Type Message Subject Id EventSource EventVersion EventSubscriptionArn Sns Signature "
        "SignatureVersion TargetArn PhoneNumber MessageStructure PublishBatchRequestEntries",
        "Message",
    ),
    "sqs": Envelope(
        aws.open_sqs,
        "ReceiptHandle receiptHandle aws:sqs MessageBody",
        "QueueUrl Messages MessageId messageId Attributes attributes Body body",
    ),
    "kinesis": Envelope(
        aws.open_kinesis,
        _STREAM_MARKERS,
        "kinesis kinesisSchemaVersion Data SequenceNumber StreamName StreamARN requestId invocationId",
    ),
    "lambda": Envelope(
        aws.open_lambda,
        r"aws:\w+ SelfManagedKafka rmqMessagesByQueue",
        "Records eventSource eventSourceArn awsRegion bootstrapServers",
    ),
    "put-events": Envelope(
        aws.open_put_events,
        "Detail DetailType",
        "Entries EndpointId EventBusName Source Time Resources TraceHeader",
    ),
    "kcat": Envelope(dumps.open_kcat, "tstype", "topic"),
}
"""In the order in which ``auto`` tries them: the innermost envelope comes first."""

# Opening only far enough to name the envelope.
_LOOK_SIZE_BYTES_MAX, _LOOK_ENTRIES_MAX = 1 << 20, 16


class Entry(NamedTuple):
    """An event as JSON. With an `error`, `text` is what could not be converted."""

    text: bytes
    error: EventError | None = None


def _any_of(names: Iterable[str]) -> bytes:
    listed = sorted({name for each in names for name in each.split()})
    initials = "".join(sorted({name[0] for name in listed}))  # one test then rules out most strings
    return f'"(?=[{initials}])(?:{"|".join(listed)})"'.encode()


starts_like_envelope = re.compile(
    rb"[\s\[\xef\xbb\xbf]*+\{\s*+"
    + _any_of(f"{each.markers} {each.first_members}" for each in TABLE.values())
).match
"""Matches JSON whose first member is one that an envelope may start with."""


@functools.cache
def _marker(envelope: str) -> re.Pattern[bytes]:
    if envelope in TABLE:
        return re.compile(_any_of([TABLE[envelope].markers, TABLE[envelope].weak_markers, control.MARKERS]))
    return re.compile(_any_of([*(each.markers for each in TABLE.values()), control.MARKERS]))


def may_hold(text: bytes, envelope: str | None) -> bool:
    """Return whether JSON needs a closer look under this value of the option.

    Without the option, only the name of the first member is read, unless it is suspicious.
    """
    if envelope is None:
        return starts_like_envelope(text) is not None and _marker("auto").search(text) is not None
    return (envelope == "auto" or envelope in TABLE) and _marker(envelope).search(text) is not None


def envelope_of(document: bytes) -> str | None:
    """Return the name of the envelope that a document is, judging by `may_hold` without the option."""
    if not may_hold(document, None) or (found := object_in(document)) is None:
        return None
    context = aws.Context(False, Allowance(_LOOK_SIZE_BYTES_MAX))
    for entry in aws.entries_of(found)[:_LOOK_ENTRIES_MAX]:
        for name, kind in TABLE.items() if isinstance(entry, dict) else ():
            try:
                if (events := kind.open(entry, context)) is not None:
                    return None if events == [found] else name
            except EventError, LimitError:
                return name
    return None


class Opener:
    """Opens the envelopes of one message, which share a limit on their unpacked size.

    Attributes
    ----------
    notes : list of str
        What to tell the user of the control messages that were left out.
    """

    def __init__(self, envelope: str, size_bytes_max: int = UNPACKED_SIZE_BYTES_MAX) -> None:
        self._envelope = envelope
        self.notes: list[str] = []
        self._kinds = [kind for name, kind in TABLE.items() if envelope in (name, "auto")]
        self._context = aws.Context(envelope != "auto", Allowance(size_bytes_max))
        self._output = Allowance(size_bytes_max)  # each event repeats the members that a batch shares

    def entries(self, document: bytes, entries_max: int | None = None) -> list[Entry] | None:
        """Return the events of an envelope; None for any other document. Raises `LimitError`.

        An entry of another kind stays as it is. A bad one keeps its place, with its error. Control
        messages and empty pages give no events. Entries that follow `entries_max` events are left out, so
        give one more than is acceptable.
        """
        if not may_hold(document, self._envelope) or (found := object_in(document)) is None:
            return None  # malformed JSON is reported where it is matched
        if control.is_empty_page(found, self._context.is_named):
            return []
        entries = aws.entries_of(found)
        opened = [self._open(entry) for entry in entries[:entries_max]]
        if all(each is None for each in opened):
            return None
        events = list(self._encoded(entries[:entries_max], opened))
        for entry in entries[len(opened) :]:  # control messages may have left room for these
            if entries_max is None or len(events) >= entries_max:
                break
            events += self._encoded([entry], [self._open(entry)])
        return events

    def _is_event(self, opened: Any) -> bool:
        if (note := control.opened_note(opened)) is not None:
            self._add_note(note)
        return note is None

    def _add_note(self, note: str) -> None:
        if note not in self.notes and len(self.notes) < control.NOTES_MAX:
            self.notes.append(note)

    def _open(self, entry: Any) -> Iterable[Any] | EventError | None:
        if isinstance(entry, dict) and (note := control.bare_note(entry)):
            self._add_note(note)
            return ()
        for kind in self._kinds if isinstance(entry, dict) else ():
            try:
                if (events := kind.open(entry, self._context)) is not None:
                    return filter(self._is_event, events)
            except EventError as error:
                return error.detached()
        return None

    def _encoded(self, entries: list[Any], opened: list[Any]) -> Iterator[Entry]:
        for entry, events in zip(entries, opened, strict=True):
            error = events if isinstance(events, EventError) else None
            for event in [entry] if events is None or error is not None else events:
                try:
                    text = encode_record(event)
                except RecursionError:
                    raise LimitError("the envelope is nested too deeply") from None
                self._output.spend(len(text))
                yield Entry(text, error if isinstance(event, dict) else _not_an_object(text))


def _not_an_object(text: bytes) -> EventError:
    return EventError("the entry is not a JSON object", seen=text[:80].decode(errors="replace"))
