"""Opening envelopes in files."""

import codecs
import gzip
import json
import tracemalloc

import pytest

from pubsub_cluster import Engine, sns_event
from pubsub_cluster.base.errors import CallerError, LimitError
from pubsub_cluster.protocol import envelopes
from pubsub_cluster.readers import ReadOptions
from pubsub_cluster.readers.envelopes.table import TABLE, Opener
from pubsub_cluster.readers.formats.json_cursor import JsonCursor
from pubsub_cluster.readers.messages import decode_message
from tests.readers.reading import Read
from tests.support.envelopes import (
    ENVELOPES,
    HEAVY,
    NOTIFICATION,
    encoded,
    kinesis_record,
    lambda_logs,
    log_batch,
    put_entry,
    sqs_record,
)


def value_at(event, path):
    for name in path.split("."):
        event = event.get(name)
    return event


def test_every_name_has_a_decoder():
    assert list(envelopes.ENVELOPES) == ["cloudevents", *TABLE]


@pytest.mark.parametrize("case", ENVELOPES)
def test_an_envelope_is_opened_on_request_and_noted_otherwise(case):
    name, document, path, values = ENVELOPES[case]
    for envelope in (name, "auto"):
        read = Read(encoded(document), envelope=envelope)
        assert [value_at(each, path) for each in read.events] == values
        assert not read.notes and not read.errors
    default, kept = Read(encoded(document)), Read(encoded(document), envelope="none")
    assert default.events == kept.events == (document if isinstance(document, list) else [document])
    assert f"--envelope {name} " in default.notes and "--envelope" not in kept.notes


@pytest.mark.parametrize(
    "event",
    [
        {"Message": "hello"},
        {"Source": "disk", "Detail": "full", "Level": 2},
        {"Source": "disk", "Detail": "full"},
        {"MessageBody": "hello", "From": "ann"},
        {"requestId": "r", "records": [{"data": "text", "kg": 1}]},
        {"eventSource": "s3.amazonaws.com"},
        {"eventSource": "aws:dynamodb"},
        {"events": [{"message": "a"}]},
        {"Records": [{"eventSource": "s3.amazonaws.com"}]},
        {"Records": [], "Message": 1},
    ],
)
def test_events_that_resemble_envelopes_stay_as_they_are(event):
    assert Read(encoded(event), envelope="auto").events == [event]
    assert "--envelope" not in Read(encoded(event)).notes


@pytest.mark.parametrize("first", ["SignatureVersion", "Signature", "TargetArn", "MessageStructure"])
def test_a_notification_is_noted_whichever_member_comes_first(first):
    assert "--envelope sns " in Read(encoded({first: "1"} | NOTIFICATION)).notes


@pytest.mark.parametrize("envelope", [None, "auto"])
def test_a_long_list_of_other_entries_is_not_tried_entry_by_entry(monkeypatch, envelope):
    tried = []
    monkeypatch.setitem(TABLE, "sqs", TABLE["sqs"]._replace(open=lambda entry, _: tried.append(entry)))
    body = encoded({"TopicArn": "t", "Entries": [{}] * 5_000})
    assert [each.text for each in decode_message(body, {}, envelope, 1 << 20, 100).entries] == [body]
    assert 0 < len(tried) <= 101


def test_an_envelope_with_too_many_entries_is_refused():
    body = encoded({"Records": [sqs_record(HEAVY)] * 200})
    with pytest.raises(LimitError, match="too many events"):
        decode_message(body, {}, "auto", 1 << 20, 100)


def test_empty_arrays_are_skipped_without_being_entered(monkeypatch):
    opened, original = [], JsonCursor._open
    monkeypatch.setattr(JsonCursor, "_open", lambda *given: opened.append(1) or original(*given))
    decoded = decode_message(b"[] [ ]\n" * 1_000 + b"[{}][]", {}, None, 1 << 20, 100)
    assert [each.text for each in decoded.entries] == [b"{}"] and len(opened) == 1


@pytest.mark.parametrize(
    "form", [b"payload=%7B%22kg%22:25%7D&token=t", b"token=t&payload=+%7B%22kg%22:25%7D"]
)
def test_a_payload_is_decoded_wherever_it_is_in_a_form(form):
    assert Read(form, format="form").events == [{"payload": {"kg": 25}, "token": "t"}]


def test_a_form_with_a_bad_payload_names_the_field():
    assert "the form's payload is not valid JSON" in Read(b'payload={"a": "x & y"}').errors


@pytest.mark.parametrize("packed", [gzip.compress, codecs.BOM_UTF8.__add__])
def test_the_json_of_a_binary_cloud_event_is_decoded_like_any_other(packed):
    headers = {f"ce_{name}": b"1" for name in ("specversion", "id", "source", "type")}
    headers["content-type"] = b"application/json"
    (entry,) = decode_message(packed(HEAVY.encode()), headers, "auto", 1 << 20, 100).entries
    assert json.loads(entry.text)["data"] == {"kg": 25}


def test_records_are_suggested_only_where_they_reach_the_events():
    assert "--records" not in Read(encoded(ENVELOPES["log search"][1])).notes
    assert "--records records" in Read(encoded({"records": [{"kg": 1}]}), envelope="auto").notes


@pytest.mark.parametrize("start", [b'{"a":1}{"a":2}\noops', b'{"a":[', b"{\noops"])
def test_lines_of_a_message_survive_a_start_that_looks_like_another_form_of_json(start):
    entries = decode_message(start + b'\n{"kg":1}\n{"kg":2}\n', {}, None, 1 << 20, 100).entries
    assert entries[-2:] == [(b'{"kg":1}', None), (b'{"kg":2}', None)]


def test_a_bad_entry_is_reported_by_position_and_the_others_are_read():
    entries = [put_entry(HEAVY), put_entry("{"), 7, {"other": 1}, {"Source": "a", "Detail": "{}"}]
    read = Read(b"{}\n" + encoded({"Entries": entries}), envelope="auto")
    assert read.numbers == [1, 2, 2] and read.events[2] == {"other": 1}
    assert [(each.line, each.error.fields["entry"]) for each in read.bad] == [(2, 1), (2, 2), (2, 4)]
    assert "entry 4 (from 0): the PutEvents entry has no DetailType" in read.errors


def test_put_events_entries_get_the_members_of_an_event():
    (event,) = Read(encoded(put_entry(HEAVY) | {"Time": 86_400}), envelope="put-events").events
    fixed = {"source": "shop", "detail-type": "Order", "resources": []}
    assert event == fixed | {"detail": {"kg": 25}, "time": "1970-01-02T00:00:00Z"}


def test_a_log_event_keeps_its_text_and_context():
    (event,) = Read(encoded(log_batch("started")), envelope="auto").events
    context = {"messageType": "DATA_MESSAGE", "logGroup": "app", "id": "0", "timestamp": 0}
    assert event == {"message": "started", "$cloudwatch": context}


def test_payloads_that_are_not_json_are_kept():
    records = [sqs_record("text"), kinesis_record(b"text"), kinesis_record(b"\xff")]
    events = Read(encoded({"Records": records}), envelope="auto").events
    assert [each.get("body") or each["data"] for each in events] == ["text", "text", "/w=="]


@pytest.mark.parametrize(
    "document",
    [
        lambda_logs(b" " * 20_000_000),
        {"Records": [kinesis_record(gzip.compress(b" " * 60_000))] * 50},
        log_batch(*["a"] * 1_000, group="g" * 20_000),
    ],
    ids=["one part", "many parts", "shared members"],
)
def test_an_envelope_does_not_grow_beyond_the_limit(document):
    text = encoded(document)
    tracemalloc.start()
    try:
        with pytest.raises(LimitError, match="too large when unpacked"):
            Opener("auto", 100_000).entries(text)
        assert tracemalloc.get_traced_memory()[1] < 2_000_000
    finally:
        tracemalloc.stop()


def test_an_unknown_envelope_is_refused():
    with pytest.raises(CallerError, match="envelope"):
        ReadOptions(envelope="SNS")


@pytest.mark.parametrize(
    ("text", "policy", "is_match"),
    [
        ("120", [{"numeric": [">", 100]}], True),
        ("120", ["120"], True),
        ("0120", [120], False),
        ('["a", "b"]', ["a"], True),
        ('["a"]', [{"anything-but": "a"}], False),
    ],
)
def test_lambda_strings_match_as_what_they_spell(text, policy, is_match):
    engine = Engine()
    engine.subscribe({"x": policy}, dialect="sns")
    message = NOTIFICATION | {"MessageAttributes": {"x": {"Type": "String", "Value": text}}}
    assert bool(engine.match(sns_event({"Sns": message}))) == is_match
    assert sns_event(message)["x"] == text


def test_large_concatenated_objects_are_all_read():
    events = [{"n": number, "text": "x" * 300_000} for number in range(3)]
    assert Read(b"".join(map(encoded, events))).events == events


@pytest.mark.parametrize("word", ["Infinity", "-Infinity", "nan", "-nan", "inf", "-inf", "Inf"])
def test_a_number_that_json_lacks_is_named(word):
    assert f"JSON has no {word.lstrip('-')}" in Read(f'{{"a": {word}}}\n').errors
    assert "JSON has no" not in Read(f'{{"a": "{word}",}}\n').errors


def test_the_schema_of_kafka_connect_is_not_taken_for_a_list_of_records():
    wrapped = {"schema": {"type": "struct", "fields": [{"field": "id"}]}, "payload": {"id": 1}}
    assert "--records" not in str(Read(encoded(wrapped)).notes)
    assert "--records payload.rows" in str(Read(encoded(wrapped | {"payload": {"rows": [{"id": 1}]}})).notes)


def test_a_download_from_the_cloudwatch_console_is_opened_on_request():
    text = '@timestamp,@message\n7,"{""kg"":25}\n"\n8,started\n'
    first, second = Read(text, envelope="auto").events
    assert first == {"kg": 25, "$cloudwatch": {"timestamp": 7}} and second["message"] == "started"
    assert "--envelope cloudwatch-logs" in Read(text).notes


@pytest.mark.parametrize("separator", ["\t", " "])
def test_json_after_a_key_needs_no_option(separator):
    read = Read(f'a/b{separator}{{"kg":25,"n":1}}\nc{separator}online\nd{separator}{{"kg":1}}\n')
    assert read.events == [{"kg": 25, "n": 1, "$key": "a/b"}, {"kg": 1, "$key": "d"}]
    assert "data:2: the line is not JSON" in read.errors


@pytest.mark.parametrize("separator", "\t:|;-")
@pytest.mark.parametrize(("written", "key"), [("k-1", "k-1"), ('{"id":1}', {"id": 1}), ('"k"', "k")])
def test_keys_may_be_json_and_values_null(separator, written, key):
    pairs = [('{"kg":25,"n":{"a":1}}', {"kg": 25, "n": {"a": 1}, "$key": key}), ("null", {"$key": key})]
    for values, events in zip(*pairs, strict=True), zip(*pairs[::-1], strict=True):
        text = "".join(f"{written}{separator}{value}\n" for value in values)
        for read in Read(text), Read(text, format="keyed"):
            assert (read.events, read.errors) == (list(events), "")


def test_keyed_lines_are_told_from_tables_and_concatenated_json():
    read = Read('home/status online\nhome/a {"kg":1,"n":2}\n')
    assert read.events == [{"kg": 1, "n": 2, "$key": "home/a"}] and "data:1" in read.errors
    assert Read('k,{"kg":1,"n":2}\n').events == [{"kg": 1, "n": 2, "$key": "k"}]
    assert Read('Struct{id=1}\t{"kg":1}\n').events == [{"kg": 1, "$key": "Struct{id=1}"}]
    assert Read('id\tbody\n1\t{"kg":1}\n').events == [{"id": 1, "body": '{"kg":1}'}]
    assert Read('{"a":1} {"a":2}\n').events == [{"a": 1}, {"a": 2}]


@pytest.mark.parametrize(
    ("payload", "events"),
    [
        ('[{"kg":1},{"kg":2}]', [{"kg": 1}, {"kg": 2}]),
        ("[INFO] up", [{"payload": "[INFO] up"}]),
        (None, [{}]),
        ('{"kg":', []),
    ],
)
def test_every_record_of_kcat_is_opened(payload, events):
    rest = {"topic": "t", "partition": 0, "offset": 7, "tstype": "create"}
    read = Read(encoded(rest | {"payload": payload}), envelope="auto")
    assert read.events == [each | {"$kafka": rest} for each in events]
    assert ("not JSON" in read.errors) == (not events)
