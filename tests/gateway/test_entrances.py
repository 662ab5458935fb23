"""The same bytes through HTTP, Kafka, `publish`, `match` and `read_events`."""

import asyncio
import contextlib
import gzip
import importlib
import json
from collections import defaultdict
from unittest.mock import Mock
from urllib.parse import urlencode

import pytest

from pubsub_cluster import Engine, read_events
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.coordinator.activity.ledger import SHOWN_S, UnopenedEnvelopes
from pubsub_cluster.gateway.api import tables
from pubsub_cluster.gateway.api.events import _Publisher
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.messages import Answer
from pubsub_cluster.readers.compression import COMPRESSIONS
from pubsub_cluster.readers.framing import without_registry_prefixes
from tests.support.commands import run
from tests.support.envelopes import (
    CONFIRMATION,
    ENVELOPES,
    HEAVY,
    LIGHT,
    LOGS,
    NOTIFICATION,
    PROBE,
    SUBSCRIBE_URL,
    encoded,
    lambda_logs,
    put_entry,
)
from tests.support.gateways import tenant_client
from tests.support.kafka_bridges import Topics, running
from tests.support.kafka_mock import MockBroker
from tests.support.manual import code_blocks, section

pytestmark = pytest.mark.cluster
zstd = importlib.import_module(list(COMPRESSIONS)[1])

RULES = [
    {"id": "heavy", "expr": "kg > 20 OR body.kg > 20 OR data.kg > 20 OR value.kg > 20 OR detail.kg > 20"},
    {"id": "late", "expr": 'type = "late" AND subject = "Zoë" AND data.kg = 25'},
]
YES, NO, REFUSED = ["heavy"], [], None
BOTH = (HEAVY + LIGHT).encode()
BAD_ENTRY = encoded({"Entries": [put_entry(HEAVY), put_entry("{"), put_entry(LIGHT), put_entry(HEAVY)]})
INPUTS = {
    "object": (HEAVY.encode(), [YES]),
    "lines": (f'{HEAVY}\r\n{{"kg": nan}}\r\n{LIGHT}\r\n'.encode(), [YES, REFUSED, NO]),
    "array": (f"[{LIGHT},\n{HEAVY}]".encode(), [NO, YES]),
    "arrays": (f"[{LIGHT}]\n[{HEAVY}]".encode(), [NO, YES]),
    "carriage returns": (f"{HEAVY}\r{LIGHT}\r".encode(), [YES, NO]),
    "concatenated": (BOTH, [YES, NO]),
    "indented": (b'{\n "kg": 25\n}\n{\n "kg": 1\n}\n', [YES, NO]),
    "braces in text": (b'{"kg": 25, "s": "}{"}', [YES]),
    "UTF-16": (HEAVY.encode("utf-16"), [YES]),
    "gzip": (gzip.compress(HEAVY.encode()) + gzip.compress(LIGHT.encode()), [YES, NO]),
    "zstd": (zstd.compress(BOTH), [YES, NO]),
    "form": (urlencode({"payload": HEAVY}).encode(), [YES]),
    "registry": (b"\0\0\0\0\n" + HEAVY.encode(), [YES]),
    "Firehose": (gzip.compress(LOGS + LOGS), [YES, NO, YES, NO]),
    "bad entry": (BAD_ENTRY, [YES, REFUSED, NO, YES]),
    "mixed": (LIGHT.encode() + b"\n" + encoded(NOTIFICATION), [NO, YES]),
    "confirmation": (encoded(CONFIRMATION), []),
    "empty page": (b'{"Records": [], "NextShardIterator": "a"}', []),
    "probe and logs": (gzip.compress(encoded(PROBE) + LOGS), [YES, NO]),
} | {
    case: (encoded(document), [YES if kg == 25 else NO for kg in values])
    for case, (_, document, _, values) in ENVELOPES.items()
}
ATTRIBUTES = {"specversion": "1.0", "id": "1", "source": "/depot", "type": "late"}
CE_HTTP = {f"ce-{name}": value for name, value in ATTRIBUTES.items()} | {"ce-subject": '"Zo%C3%AB"'}
CE_KAFKA = {f"ce_{name}": value for name, value in ATTRIBUTES.items()} | {"ce_subject": "Zoë"}


@pytest.fixture(scope="module")
def cluster(served):
    with served.client() as client:
        client.subscribe_many(RULES)
    return served


@pytest.fixture
def http(served):
    with tenant_client(served) as client:
        client.post("/v1/subscriptions", json=RULES).raise_for_status()
        yield client


@pytest.fixture
def topics():
    with contextlib.closing(MockBroker()) as broker, contextlib.closing(Topics(broker.servers)) as topics:
        yield topics


def post(http, body, envelope=None, **headers):
    query = {} if envelope is None else {"envelope": envelope}
    return http.post("/v1/events", content=body, params=query, headers=headers)


def printed(*arguments):
    return list(map(json.loads, run(*map(str, arguments), "--json").stdout.splitlines()))


def bridged(topics, cluster, **options):
    count = topics.count(topics.input)
    with cluster.client() as client:
        bridge = topics.bridge(client, with_unmatched=True, **options)
        with running(bridge) as until:
            until(lambda: bridge.totals.record_count == count)
    assert topics.committed() == count
    # Records without a key are spread over the partitions, among which there is no order.
    return (
        sorted(topics.read(topics.output), key=lambda each: place(each.value())),
        sorted(topics.read(topics.rejects), key=lambda each: place(dict(each.headers())["pubsub.source"])),
    )


def place(text):
    source = json.loads(text)
    return source["offset"], source.get("event_index", 0)


def through_http(http, body):
    reply = post(http, body, "auto").json()
    refused = {each["index"] for each in reply["refused"]}
    return [REFUSED if at in refused else ids for at, ids in enumerate(reply["matches"])]


def through_kafka(topics, cluster, bodies):
    topics.send(bodies)
    results, rejects = bridged(topics, cluster, envelope="auto")
    records = [json.loads(each.value()) for each in results]
    records += [json.loads(dict(each.headers())["pubsub.source"]) for each in rejects]
    found = defaultdict(list)
    for each in sorted(records, key=lambda each: each.get("event_index", 0)):
        found[each["offset"]].append(each.get("matches"))
    return [found[offset] for offset in range(len(bodies))]


def through_reader(engine, path):
    found = []
    for event in read_events(path, envelope="auto", on_bad=lambda _: found.append(REFUSED)):
        found.append(engine.match(event))
    return found


@pytest.mark.filterwarnings("ignore:.*skipped a")
def test_every_entrance_gives_the_same_answers(cluster, http, topics, tmp_path, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.gateway.kafka.decoding.BATCH_SIZE_BYTES", 2_000)
    engine, rules = Engine(), tmp_path / "rules.json"
    engine.subscribe_many(RULES)
    rules.write_text(json.dumps(RULES))
    from_kafka = through_kafka(topics, cluster, [body for body, _ in INPUTS.values()])
    for (case, (body, expected)), in_kafka in zip(INPUTS.items(), from_kafka, strict=True):
        path = tmp_path / case
        path.write_bytes(body)
        published = printed("publish", path, "--envelope", "auto", "--data", cluster.data_dir)
        answers = {
            "HTTP": through_http(http, body),
            "HTTP again, on the short path": through_http(http, body),
            "Kafka": in_kafka,
            "publish": [each.get("matches") for each in published],
            "read_events": through_reader(engine, path),
        }
        assert answers == dict.fromkeys(answers, expected), case
        matched = printed("match", "--rules", rules, path, "--envelope", "auto", "--with-event")
        events = read_events(path, envelope="auto", on_bad=lambda _: None)
        assert [each["event"] for each in matched] == list(filter(engine.match, events)), case


def test_events_of_one_envelope_can_be_told_apart(cluster, http, tmp_path):
    reply = post(http, b"{}\n" + BAD_ENTRY, "auto").json()
    assert reply["documents"] == [0, 1, 1, 1, 1]
    assert [(each["index"], "Detail" in each["detail"]) for each in reply["refused"]] == [(2, True)]
    (path := tmp_path / "events").write_bytes(b"{}\n" + BAD_ENTRY)
    _, *published = printed("publish", path, "--envelope", "auto", "--data", cluster.data_dir)
    assert [each.get("error", each)["entry"] for each in published] == [0, 1, 2, 3]
    matched = printed("match", "--rules", json.dumps(RULES), path, "--envelope", "auto")
    assert [(each["line"], each["entry"]) for each in matched] == [(2, 0), (2, 3)]


def test_an_unopened_envelope_warns_in_the_reply_and_in_the_status(http, served):
    assert "warnings" not in post(http, encoded(NOTIFICATION), "none").json()
    assert http.get("/v1/status").json()["unopened_envelopes"] == []
    for body in (encoded(NOTIFICATION), encoded([NOTIFICATION]), json.dumps(NOTIFICATION, indent=1)):
        reply = post(http, body).json()
        assert reply["matches"] == [NO] and "?envelope=sns" in reply["warnings"][0]["message"]
    (found,) = http.get("/v1/status").json()["unopened_envelopes"]
    assert (found["envelope"], found["batch_count"]) == ("sns", 3) and "envelope=sns" in found["warning"]
    assert post(http, encoded(NOTIFICATION), "sns").json()["matches"] == [YES]
    assert post(http, HEAVY, "SNS").status_code == 422
    with tenant_client(served) as other:
        assert other.get("/v1/status").json()["unopened_envelopes"] == []


def test_publish_and_the_bridge_report_unopened_envelopes(cluster, topics, caplog):
    data = ("--data", str(cluster.data_dir))
    assert "--envelope put-events" in run("publish", json.dumps(put_entry(HEAVY)), *data).stderr
    topics.send([LOGS])
    (result,), _ = bridged(topics, cluster)
    assert json.loads(result.value())["matches"] == NO and "--envelope cloudwatch-logs" in caplog.text
    with cluster.client() as client:
        names = {each["envelope"] for each in client.status()["unopened_envelopes"]}
    assert names >= {"put-events", "cloudwatch-logs"} and "--envelope" in run("status", *data).stdout


def test_a_confirmation_is_shown_and_not_matched(cluster, http, topics, caplog):
    for _ in range(2):  # the second takes the short path
        reply = post(http, encoded(CONFIRMATION), "sns").json()
        [warning] = reply["warnings"]
        assert (reply["event_count"], warning["code"]) == (0, "control_message")
        assert SUBSCRIBE_URL in warning["message"]
    # The gateway logs in a process of its own, so run its decoding here too.
    _Publisher(Mock(), Answer.NONE, {}, DEFAULT_LIMITS, "sns", {}).start(encoded(CONFIRMATION))
    assert SUBSCRIBE_URL in caplog.text
    caplog.clear()
    topics.send([encoded(CONFIRMATION)])
    assert bridged(topics, cluster, envelope="sns") == ([], []) and SUBSCRIBE_URL in caplog.text


def test_the_status_forgets_an_envelope_that_no_longer_comes():
    unopened = UnopenedEnvelopes()
    for name in ("sns", "unknown", []):
        unopened.add("", name, 0.0)
    assert len(unopened.status(None, SHOWN_S - 1)) == 1 and unopened.status(None, SHOWN_S) == []


def test_cloudevents_match_alike_in_both_modes_over_http(http):
    structured = encoded(ATTRIBUTES | {"subject": "Zoë", "data": {"kg": 25}})
    repeated = CE_HTTP | {"content-type": "application/cloudevents+json"}
    for body, headers in ((structured, {}), (HEAVY, CE_HTTP), (structured, repeated), (HEAVY, CE_HTTP)):
        assert post(http, body, "auto", **headers).json()["matches"] == [["heavy", "late"]]
    assert post(http, HEAVY, "auto").json()["matches"] == [YES]
    assert post(http, HEAVY, **CE_HTTP).json()["warnings"][0]["envelope"] == "cloudevents"
    assert post(http, b"", "auto", **CE_HTTP).json()["event_count"] == 1
    for wrong in ({"ce-id": ""}, {"ce-subject": "%C0%A0"}, {"content-type": "application/json"}):
        assert post(http, b"text", "auto", **CE_HTTP | wrong).status_code == 422
    keyed = CE_HTTP | {"idempotency-key": "k"}
    assert [post(http, HEAVY, "auto", **keyed | {"ce-id": id}).status_code for id in "112"] == [200, 200, 422]


def test_kafka_results_do_not_pose_as_their_records(cluster, topics):
    own = CE_KAFKA | {"__TypeId__": "Parcel", "trace": "t"}
    topics.send([HEAVY.encode(), None], headers=own)
    topics.send([b"\xff"], headers=own | {"content-type": "image/png"})
    results, _ = bridged(topics, cluster, envelope="cloudevents")
    assert [each.headers() for each in results] == [[("trace", b"t")]] * 3
    first, empty, image = (json.loads(each.value()) for each in results)
    assert first["matches"] == ["heavy", "late"] and empty["event"] == ATTRIBUTES | {"subject": "Zoë"}
    assert image["event"]["data_base64"] == "/w=="


def test_kafka_results_of_unopened_records_drop_the_headers_about_the_value(cluster, topics):
    own = CE_KAFKA | {"__TypeId__": "Parcel", "__value_schema_id": b"\1" * 17, "trace": "t"}
    topics.send([HEAVY.encode()], headers=own)
    [result], _ = bridged(topics, cluster)
    assert result.headers() == [("trace", b"t")]


def test_dead_letters_hold_what_was_not_published(cluster, topics):
    avro, cut = b"\0\0\0\0\7\6tea", gzip.compress(BOTH)[:-9]
    topics.send([BAD_ENTRY, BOTH + b'{"kg":', avro, cut, b"a\nb"])
    results, rejects = bridged(topics, cluster, envelope="auto")
    entry, *others = (each.value() for each in rejects)
    assert len(results) == 5 and json.loads(entry) == put_entry("{")
    assert others == [b'{"kg":', avro, cut, b"a\nb"]
    assert b"Avro" in dict(rejects[2].headers())["pubsub.error"]


def test_unpacking_over_http_is_limited(http):
    large = b'{"kg": 25' + b" " * (5 << 20) + b"}"
    for name, compress in (("gzip", gzip.compress), ("zstd", zstd.compress)):
        for headers in ({"content-encoding": name}, {}):
            assert post(http, compress(large[:99_999] + b"}"), **headers).json()["matches"] == [YES]
            refused = post(http, compress(large), **headers).json()
            assert (refused["status"], refused["limit_name"]) == (413, "unpacked_size_bytes_max")
            assert "damaged" in post(http, compress(BOTH)[:-3], **headers).json()["detail"]
    assert post(http, encoded(lambda_logs(large)), "auto").status_code == 413
    assert post(http, b"{}" * 70_000).status_code == 413


def test_cells_match_as_numbers_and_as_text_and_notify_with_one_value(http):
    rule = "hour >= 9 AND hour = '09' AND hour * 2 = 18 AND zip = '10115' AND hour < zip AND sold = TRUE"
    http.put("/v1/queues/cells", json={"key": "hour"}).raise_for_status()
    http.post("/v1/subscriptions", json={"id": "cells", "expr": rule}).raise_for_status()
    table, form = {"content-type": "text/csv"}, {"content-type": "application/x-www-form-urlencoded"}
    reply = post(http, "hour;zip;sold\n09;10115;ja\n9;1.250;ja\n9;10115;ja\n", **table).json()
    assert reply["matches"] == [["cells"], [], []]
    assert [(one["index"], one["line"]) for one in reply["refused"]] == [(1, 3)]
    assert post(http, "hour=09&zip=10115&sold=on", **form).json()["matches"] == [["cells"]]
    items = http.post("/v1/queues/cells/receive").json()["items"]
    assert [one["event"] for one in items] == [{"hour": "09", "zip": 10115, "sold": "ja"}]
    http.delete("/v1/queues/cells")


def test_a_table_may_have_more_rows_than_a_batch(http):
    http.post("/v1/subscriptions", json={"id": "long", "expr": "a = 7"}).raise_for_status()
    count, table = DEFAULT_LIMITS.events_per_batch_max, {"content-type": "text/csv"}
    reply = post(http, "a,b\n" + "1,2\n" * (count - 1) + "7,2\n7,2\n1,2,3\n", **table).json()
    assert reply["event_count"] == count + 2
    assert [at for at, ids in enumerate(reply["matches"]) if ids] == [count - 1, count]
    assert [(one["index"], one["line"]) for one in reply["refused"]] == [(count + 1, count + 3)]
    http.delete("/v1/subscriptions/long")


@pytest.mark.parametrize(("row", "count"), [("1,2\n", 10_000), ("1,2,3\n", 1_000)])
def test_the_memory_of_short_and_bad_rows_counts(monkeypatch, row, count):
    monkeypatch.setattr(tables, "ROWS_SIZE_BYTES_MAX", 1 << 19)
    body, limits = ("a,b\n" + "1,2\n" * 1_100 + row * count).encode(), Limits(batch_size_bytes_max=1 << 19)
    headers = {"content-type": b"text/csv"}
    with pytest.raises(LimitError, match="rows as events"):
        asyncio.run(tables.decode_table(body, headers, EMPTY_SCHEMA, limits, None, Mock()))


def test_a_table_within_the_limit_is_published_although_its_events_are_beyond_it(http):
    http.post("/v1/subscriptions", json={"id": "wide", "expr": "measurement_0 = 7"}).raise_for_status()
    rows = [f"{7 if at in (0, 13_999) else 1}" + ",1" * 19 for at in range(14_000)]
    rows[13_000] += ",1"
    body = "\n".join([",".join(f"measurement_{n}" for n in range(20)), *rows])
    reply = post(http, body, **{"content-type": "text/csv", "idempotency-key": "wide"})
    assert reply.status_code == 200 and reply.json()["event_count"] == 14_000
    assert [at for at, ids in enumerate(reply.json()["matches"]) if ids] == [0, 13_999]
    assert [(one["index"], one["line"]) for one in reply.json()["refused"]] == [(13_000, 13_002)]
    http.delete("/v1/subscriptions/wide")


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        (b"a,b\nK\xf6ln,1\n", "charset="),
        (b"a,2023,2024\nx,1,2\n", "first line"),
        (b'a,b\n1,"x"y"\n', "quote"),
        (b"a,b\n$1,x\n2 EUR,y\n", "schema"),
        (b"a;b\n1.250;x\n", "decimal="),
        (b"a,b\n1,2\n1,2,3\n", "separator"),
    ],
)
def test_remedies_for_a_table_name_no_option_of_the_commands(http, body, advice):
    reply = post(http, body, **{"content-type": "text/csv"}).text
    assert advice in reply and "--" not in reply


def test_a_form_is_an_event_of_its_fields(http):
    http.post("/v1/subscriptions", json={"id": "form", "expr": 'to = "a b" AND n = "2"'})
    form = {"content-type": "application/x-www-form-urlencoded"}
    assert post(http, "to=a+b&n=1&n=2", **form).json()["matches"] == [["form"]]
    assert post(http, HEAVY, **form).json()["matches"] == [YES]
    assert post(http, "to=a+b").status_code == post(http, "payload=%7Ba", **form).status_code == 422


def test_nan_is_named_over_http(http):
    assert "JSON has no nan" in post(http, '{"kg": nan}').json()["remedy"]


def test_registry_prefixes_may_span_chunks():
    data = b'\0\0\0\0\n{"a":1}\n\0\0\0\1\0{"a":2}\n'
    for cut in range(len(data)):
        assert b"".join(without_registry_prefixes([data[:cut], data[cut:]])) == b'{"a":1}\n{"a":2}\n'


def test_the_guide_example_runs():
    (code,) = code_blocks(section("guides/files", "Envelopes"))
    exec(code, names := {})
    assert names["event"]["detail-type"] == "Order"
