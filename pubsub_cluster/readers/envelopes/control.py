"""Recognises what a service sends besides events: its control messages, and pages without records."""

import logging
import time
from collections.abc import Iterable
from typing import Any

from pubsub_cluster.language.dialects.sns_messages import ENVELOPE, confirmation_text, decoded_json
from pubsub_cluster.readers.envelopes.aws import LOG_CONTEXT, Event, is_empty_broker_delivery

MARKERS = (
    "SubscribeURL CONTROL_MESSAGE s3:TestEvent autoscaling:TEST_NOTIFICATION ResponseMetadata "
    + " ".join(name + r'(?="\s*+:\s*+\[\s*+\])' for name in ("Records", "Messages", "records", "events"))
)
"""Patterns of strings, one of which is in every such document that no envelope holds."""
NOTES_MAX = 16
"""Different notes that are kept for one message."""
LOGGED_PER_MINUTE_MAX = 60

# For each list of records: the members that identify its page, and the others that the page may have.
_PAGES: dict[str, tuple[set[str], set[str]]] = {
    "Records": ({"Records"}, {"NextShardIterator", "MillisBehindLatest", "ChildShards"}),
    "Messages": ({"Messages"}, set()),
    "events": ({"nextForwardToken", "searchedLogStreams", "nextToken"}, {"nextBackwardToken", "NextToken"}),
    "records": (
        {"deliveryStreamArn", "requestId"},
        {"invocationId", "timestamp", "region", "sourceKinesisStreamArn"},
    ),
}
_TESTS = {"s3:TestEvent": "Amazon S3", "autoscaling:TEST_NOTIFICATION": "AWS Auto Scaling"}
_VALIDATIONS = {
    "CloudTrail validation message.": "CloudTrail",
    "Successfully validated SNS topic for Amazon SES event publishing.": "Amazon SES",
}


def is_empty_page(document: Event, is_named: bool) -> bool:
    """Return whether a document is a reply or a delivery without records."""
    members = document.keys() - {"ResponseMetadata"}
    if not members:  # boto3 leaves out the empty list of ReceiveMessage
        return bool(document)
    return is_empty_broker_delivery(document) or any(
        document.get(name) == [] and members <= {name, *signs, *others} and (is_named or members & signs)
        for name, (signs, others) in _PAGES.items()
    )


def bare_note(message: Any) -> str | None:
    """Return what to tell the user if this is a control message; otherwise None."""
    if not isinstance(message, dict):
        return _test_note(_VALIDATIONS.get(message)) if isinstance(message, str) else None
    if "SubscribeURL" not in message and "Service" not in message and "logGroup" not in message:
        return None  # the usual case
    if (text := confirmation_text(message)) is not None:
        return f"skipped {text}"
    if (
        isinstance(name := message.get("Event"), str)
        and name in _TESTS
        and message.get("Service") == _TESTS[name]
    ):
        return _test_note(_TESTS[name])
    return _logs_note(message)


def opened_note(event: Any) -> str | None:
    """Return `bare_note` for what an opened event carries. A log line that quotes one is an event."""
    if not isinstance(event, dict):
        return None
    if LOG_CONTEXT in event:
        return _logs_note(event[LOG_CONTEXT])
    carried = event.get(ENVELOPE, event.get("body"))
    if carried is None:
        return _logs_note(event.get("data"))
    if (note := bare_note(carried)) is not None:
        return note
    if isinstance(carried, dict) and (ENVELOPE in event or "TopicArn" in carried):  # an SNS notification
        message = carried.get("Message")
        is_test = isinstance(message, str) and any(name in message for name in _TESTS)
        return bare_note(decoded_json(message) if is_test else message)
    return None


def _logs_note(batch: Any) -> str | None:
    is_probe = (
        isinstance(batch, dict) and batch.get("messageType") == "CONTROL_MESSAGE" and "logGroup" in batch
    )
    return _test_note("CloudWatch Logs") if is_probe else None


def _test_note(service: str | None) -> str | None:
    return service and f"skipped a message with which {service} tests its destination."


class ControlLog:
    """Logs the notes of a server. Publishers decide how many there are, so the excess is dropped."""

    def __init__(self, log: logging.Logger) -> None:
        self._log, self._count, self._until_s = log, 0, 0.0

    def add(self, notes: Iterable[str]) -> None:
        """Log each note as a warning, within `LOGGED_PER_MINUTE_MAX`."""
        for note in notes:
            if (now_s := time.monotonic()) >= self._until_s:
                self._count, self._until_s = 0, now_s + 60
            self._count += 1
            if self._count <= LOGGED_PER_MINUTE_MAX:
                self._log.warning("%s", note)
            elif self._count == LOGGED_PER_MINUTE_MAX + 1:
                self._log.warning("further control messages of this minute are not logged")
