"""A service's own control messages and empty pages are not events."""

import gzip
import json
import logging

import pytest

from pubsub_cluster import sns_event
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.readers.envelopes.control import LOGGED_PER_MINUTE_MAX, NOTES_MAX, ControlLog
from pubsub_cluster.readers.messages import decode_message, is_plain
from tests.readers.reading import Read
from tests.support.envelopes import (
    CONFIRMATION,
    HEAVY,
    NOTIFICATION,
    PROBE,
    SUBSCRIBE_URL,
    encoded,
    kinesis_record,
    lambda_logs,
    log_batch,
    sqs_record,
)

S3_TEST = {"Service": "Amazon S3", "Event": "s3:TestEvent", "Bucket": "b"}
SCALING_TEST = {"Service": "AWS Auto Scaling", "Event": "autoscaling:TEST_NOTIFICATION"}


def queued(*bodies):
    return {"Records": [sqs_record(json.dumps(body)) for body in bodies]}


def notified(message):
    return NOTIFICATION | {"Message": message if isinstance(message, str) else json.dumps(message)}


def decoded(document, envelope="auto", events_max=100):
    return decode_message(encoded(document), {}, envelope, 1 << 20, events_max)


@pytest.mark.parametrize(
    ("envelopes", "document", "note"),
    [
        ("sns", CONFIRMATION, SUBSCRIBE_URL),
        ("sns", CONFIRMATION | {"Type": "UnsubscribeConfirmation"}, "subscribe again"),
        ("sns sqs lambda", queued(CONFIRMATION), SUBSCRIBE_URL),
        ("cloudwatch-logs", PROBE, "CloudWatch Logs"),
        ("cloudwatch-logs", lambda_logs(encoded(PROBE)), "CloudWatch Logs"),
        (
            "cloudwatch-logs kinesis lambda",
            {"Records": [kinesis_record(gzip.compress(encoded(PROBE)))]},
            "Logs",
        ),
        ("sns sqs lambda", S3_TEST, "Amazon S3"),
        ("sns sqs lambda", queued(S3_TEST), "Amazon S3"),
        ("sns sqs lambda", queued(notified(S3_TEST)), "Amazon S3"),
        ("sns", {"Records": [{"Sns": notified(SCALING_TEST)}]}, "Auto Scaling"),
        ("sns sqs", queued(notified("CloudTrail validation message.")), "CloudTrail"),
        ("kinesis", {"Records": [], "NextShardIterator": "a", "MillisBehindLatest": 0}, ""),
        ("sqs sns", {"Messages": []}, ""),
        ("sqs", {"ResponseMetadata": {"HTTPStatusCode": 200}}, ""),
        ("cloudwatch-logs", {"events": [], "nextForwardToken": "f", "nextBackwardToken": "b"}, ""),
        ("cloudwatch-logs", {"events": [], "searchedLogStreams": []}, ""),
        ("cloudwatch-logs", lambda_logs(encoded(log_batch())), ""),
        ("kinesis", {"requestId": "r", "timestamp": 1, "records": []}, ""),
        ("lambda", {"eventSource": "aws:kafka", "records": {"t-0": []}}, ""),
        ("lambda", {"eventSource": "aws:mq", "messages": []}, ""),
    ],
)
def test_it_gives_no_event_in_a_file_or_a_message(envelopes, document, note):
    for envelope in (*envelopes.split(), "auto"):
        for text in (encoded(document), json.dumps(document, indent=1).encode()):
            read, message = Read(text, envelope=envelope), decode_message(text, {}, envelope, 1 << 20, 100)
            assert not is_plain(text, envelope)
            assert (read.events, message.entries, message.documents) == ([], [], []) and not read.errors
            for notes in (read.notes, "".join(message.notes)):
                assert note in notes and bool(notes) == bool(note)
    assert Read(encoded(document), envelope="none").events == Read(encoded(document)).events == [document]


@pytest.mark.parametrize(
    "event",
    [
        {},
        {"events": []},
        {"Records": [], "user": "ann"},
        {"records": [], "timestamp": 1},
        {"eventSource": "shop", "records": {}, "events": []},
        {"messageType": "CONTROL_MESSAGE"},
        {"Event": "s3:TestEvent", "Service": "audit"},
        {"Event": [], "SubscribeURL": "u", "Type": {}},
        log_batch(json.dumps(S3_TEST | {"body": S3_TEST})),
        queued({"Message": "CloudTrail validation message."}),
    ],
)
def test_events_that_resemble_them_are_kept(event):
    assert len(Read(encoded(event), envelope="auto").events) == len(decoded(event).entries) == 1


def test_the_events_beside_them_are_all_read_or_all_refused():
    events = [{"n": n} for n in range(3)]
    document = queued(*[S3_TEST] * 5, *events)
    assert [json.loads(each.text)["body"] for each in decoded(document, events_max=3).entries] == events
    with pytest.raises(LimitError, match="too many events"):
        decoded(document, events_max=2)
    assert decoded([CONFIRMATION, json.loads(HEAVY)]).documents == [1]


def test_a_url_stays_one_line_of_text_and_notes_are_bounded(caplog):
    forged = [CONFIRMATION | {"SubscribeURL": f"{n}\n\x1b[2J\u202e" + "x" * 9_999} for n in range(20)]
    notes = decoded(forged).notes
    assert len(notes) == NOTES_MAX and all(note.isprintable() and len(note) < 2_500 for note in notes)
    ControlLog(logging.getLogger(__name__)).add(["note"] * 1_000)
    assert len(caplog.records) == LOGGED_PER_MINUTE_MAX + 1


def test_sns_event_warns_of_a_confirmation():
    with pytest.warns(UserWarning, match="Token=abc"):
        assert sns_event(CONFIRMATION)["$sns"]["Type"] == "SubscriptionConfirmation"
