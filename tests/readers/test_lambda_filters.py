"""The filters of Lambda and Pipes on Lambda's deliveries: their source and their format rules."""

import io
import itertools
import json

import pytest

from pubsub_cluster import Engine, ExpressionError, read_events
from pubsub_cluster.language.dialects import item_fields
from tests.support.envelopes import base64_of, encoded, kinesis_record, sqs_record
from tests.support.rule_files import criteria, read, resource

PAYLOADS = {"json": b'{"kind": "order"}', "text": b"ping", "binary": b"\xff\xfe\x00"}
PATTERNS = [  # the format that it expects, the pattern, and whether it holds for that payload
    ("json", {"kind": ["order"]}, True),
    ("json", {"kind": ["other"]}, False),
    ("json", {"test": [{"exists": False}]}, True),
    ("text", ["ping"], True),
    ("text", [{"anything-but": ["ping"]}], False),
    ("text", [{"exists": False}], False),
]
MEMBERS = {"sqs": "body", "kinesis": "data", "kafka": "value", "rmq": "data", "mq": "data"}


def arn_of(service, name="a"):
    return f"arn:aws:{service.replace('rmq', 'mq')}:eu-west-1:1:{name}"


def delivery(service, payload=PAYLOADS["json"], source="a", name="orders"):
    arn, own = arn_of(service, source), {"n": 1, MEMBERS[service]: base64_of(payload)}
    if service in ("sqs", "kinesis"):
        record = sqs_record(payload.decode("latin-1")) if service == "sqs" else kinesis_record(payload)
        return {"Records": [record | {"n": 1, "eventSourceARN": arn}]}
    return {"eventSource": f"aws:{service}", "eventSourceArn": arn} | {
        "kafka": {"records": {f"{name}-0": [own | {"topic": name}]}},
        "rmq": {"rmqMessagesByQueue": {f"{name}::/": [own]}},
        "mq": {"messages": [own | {"destination": {"physicalName": name}}]},
    }[service]


def engine_of(document):
    items, errors, _ = read(document)
    assert not errors
    engine = Engine()
    engine.subscribe_many([item | {"id": str(name)} for name, item in items.items()])
    return engine


def matches(engine, document, envelope="lambda"):
    [event] = read_events(io.BytesIO(encoded(document)), envelope=envelope)
    return sorted(engine.match(event))


def mapping(name, *patterns, **members):
    return {"UUID": name, "FunctionArn": "arn:f"} | criteria(*map(json.dumps, patterns)) | members


@pytest.mark.parametrize("has_source", [True, False])
@pytest.mark.parametrize("service", MEMBERS)
def test_the_format_tables_of_lambda_hold(service, has_source):
    member, source = MEMBERS[service], {"EventSourceArn": arn_of(service)} if has_source else {}
    mappings, expected = [], {form: [] for form in PAYLOADS}
    for (expects, test, holds), n, is_nested in itertools.product(PATTERNS, (1, 2), (True, False)):
        pattern, name = {member: test, "n": [n]}, f"{len(mappings):02}"
        mappings.append(mapping(name, {"$or": [pattern, {"n": [3]}]} if is_nested else pattern, **source))
        for form in PAYLOADS:
            if n == 1 and (holds if form == expects else service not in ("sqs", "kinesis")):
                expected[form].append(name)
    engine = engine_of({"EventSourceMappings": mappings})
    for form, payload in PAYLOADS.items():
        if form != "binary" or service not in ("sqs", "kinesis"):
            assert matches(engine, delivery(service, payload)) == expected[form], form


@pytest.mark.parametrize("service", MEMBERS)
def test_a_mapping_matches_only_its_own_source(service):
    own = {"EventSourceArn": arn_of(service) + ("/consumer/c:1" if service == "kinesis" else "")}
    own |= {"kafka": {"Topics": ["orders"]}, "rmq": {"Queues": ["orders"]}, "mq": {"Queues": ["orders"]}}.get(
        service, {}
    )
    document = {
        "EventSourceMappings": [mapping("own", {"n": [0]}, {"n": [1]}, **own), mapping("any", {"n": [1]})]
    }
    engine, [note] = engine_of(document), read(document).notes
    assert "any applies to all sources" in note
    assert matches(engine, delivery(service)) == matches(engine, {"n": 1}) == ["any", "own"]
    assert matches(engine, delivery(service, source="b")) == ["any"]
    assert matches(engine, delivery(service, name="users")) == (["any"] if len(own) > 1 else ["any", "own"])


def test_templates_pipes_and_terraform_give_the_source():
    pattern, arn = '{"n": [1]}', arn_of("kafka")
    event = {"Type": "MSK", "Properties": {"Stream": arn, "Topics": ["orders"]} | criteria(pattern)}
    parameters = criteria(pattern) | {"ManagedStreamingKafkaParameters": {"TopicName": "orders"}}
    pipe = {"Name": "p", "Source": arn, "SourceParameters": parameters}
    blocks = {
        "filter_criteria": [{"filter": [{"pattern": pattern}]}],
        "managed_streaming_kafka_parameters": [{"topic_name": "orders"}],
        "sqs_queue_parameters": [],
    }
    resources = [resource("aws_pipes_pipe.p", source=arn, source_parameters=[blocks])]
    for document in (
        pipe,
        {"Resources": {"P": {"Type": "AWS::Pipes::Pipe", "Properties": pipe}}},
        {"Resources": {"F": {"Type": "AWS::Serverless::Function", "Properties": {"Events": {"E": event}}}}},
        {"format_version": "1.0", "values": {"root_module": {"resources": resources}}},
    ):
        items, _, notes = read(document)
        [item] = items.values()
        assert item["expr"]["filter"] == criteria(pattern) | {"EventSourceArn": arn, "Topics": ["orders"]}
        assert not notes


def test_a_stored_filter_is_listed_explained_and_loaded_again():
    pattern = {"value": {"kind": ["other"]}}
    [item] = read(mapping("a", pattern, EventSourceArn=arn_of("kafka"))).items.values()
    listed = item_fields(item["expr"])
    assert read(listed).items[1]["expr"] == item["expr"]
    engine = Engine()
    engine.subscribe(json.dumps(listed["expr"]), dialect="eventbridge", id="text")
    engine.subscribe(item["expr"], id="object")
    # Earlier releases stored the bare pattern. It keeps its meaning.
    engine.subscribe(pattern, dialect="eventbridge", id="bare")
    [event] = read_events(io.BytesIO(encoded(delivery("kafka", b"ping"))), envelope="lambda")
    assert sorted(engine.match(event)) == ["object", "text"]
    assert [engine.explain(name, event).matches for name in ("object", "bare")] == [True, False]


@pytest.mark.parametrize(
    "wrong",
    [
        {"Topics": "a"},
        {"Queues": []},
        {"EventSourceArn": 1},
        {"EventSourceARN": "arn:a"},
        criteria('{"a": [1]}', ""),
        criteria('{"a": 1}'),
    ],
)
def test_malformed_criteria_are_refused(wrong):
    with pytest.raises(ExpressionError):
        Engine().subscribe(criteria('{"a": [1]}') | wrong, dialect="eventbridge")


def test_a_field_named_like_the_criteria_is_a_pattern():
    engine = Engine()
    engine.subscribe({"FilterCriteria": {"Filters": ["a"]}}, dialect="eventbridge", id="a")
    assert engine.match({"FilterCriteria": {"Filters": "a"}}) == ["a"]


@pytest.mark.parametrize("spelling", ["stringValue", "StringValue"])
def test_a_received_message_has_its_attributes_in_both_spellings(spelling):
    engine = engine_of(mapping("a", {"messageAttributes": {"Kind": {spelling: ["order"]}}}))
    attributes = {"Kind": {"DataType": "String", "StringValue": "order"}}
    received = {"Messages": [{"ReceiptHandle": "r", "Body": "{}", "MessageAttributes": attributes}]}
    assert matches(engine, received, "sqs") == ["a"]


SCOPED = {"Filters": [{"Scope": scope, "Pattern": '{"a": [1]}'} for scope in ("DATA", "METADATA")]}
SUBSCRIBER = {"Type": "AWS::EventsV2::Subscriber", "Properties": {"FilterConfiguration": SCOPED}}
RULE = {"Type": "AWS::Events::Rule", "Properties": {"EventPattern": {"a": [1]}}}


@pytest.mark.parametrize("dialect", [None, "eventbridge"])
@pytest.mark.parametrize(
    "document",
    [
        SCOPED,
        {"FilterConfiguration": SCOPED},
        {"Name": "big", "SubscriberArn": "arn:", "State": "RUNNING"},
        {"Resources": {"Small": RULE, "Big": SUBSCRIBER}},
        *(
            {"format_version": "1.0", "values": {"root_module": {"resources": [resource(f"{kind}.big")]}}}
            for kind in ("aws_eventbridgev2_subscriber", "awscc_eventsv2_subscriber")
        ),
    ],
)
def test_a_subscriber_of_eventbridge_is_refused_by_name(document, dialect):
    items, (error,), _ = read(document, dialect=dialect)
    assert "AWS::EventsV2::Subscriber" in error
    assert list(items) == ["Small"] * ("Resources" in document)
