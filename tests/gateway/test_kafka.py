"""The Kafka bridge, with a live cluster and librdkafka's mock broker."""

import contextlib
import json
import os
import subprocess
import threading
from functools import partial
from unittest import mock
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from confluent_kafka import KafkaError, TopicPartition

from pubsub_cluster import Cluster, Engine
from pubsub_cluster.base.errors import ForbiddenError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.cli.main import cli
from pubsub_cluster.gateway.kafka import clients, offsets
from pubsub_cluster.gateway.kafka.decoding import events_of
from pubsub_cluster.gateway.kafka.matching import MatchRequest
from pubsub_cluster.gateway.kafka.outbox import Outbox
from pubsub_cluster.gateway.kafka.settings import Settings
from pubsub_cluster.protocol.batch.payload import payload_from_lines
from tests.external.servers import free_ports
from tests.support import kafka_offset_cases as cases
from tests.support.clusters import WAIT_S_MAX, stopped, wait_until
from tests.support.kafka_bridges import PARTITIONS, Topics, running
from tests.support.kafka_mock import FETCH, OFFSET_COMMIT, MockBroker

pytestmark = pytest.mark.cluster
MANY = [f"subscription-{number:030}" for number in range(200)]
SECRET = "hunter2"
SETTINGS = Settings(("in",), "out", "rejects", {"bootstrap.servers": "127.0.0.1:1"})


@pytest.fixture(scope="module")
def endpoint():
    return f"tcp://127.0.0.1:{free_ports(1)[0]}"


@pytest.fixture(scope="module")
def cluster(endpoint, tmp_path_factory):
    limits = Limits(batch_size_bytes_max=1 << 16, matches_per_batch_max=300)
    site = tmp_path_factory.mktemp("site") / "site.json"
    with Cluster(listen=endpoint, site_credentials=site, limits=limits, pin=False) as cluster:
        with cluster.client() as client:
            client.subscribe("n > 0", id="positive")
            client.subscribe_many({"id": name, "expr": "many = 1"} for name in MANY)
        yield cluster


@pytest.fixture
def broker():
    with contextlib.closing(MockBroker()) as broker:
        yield broker


@pytest.fixture
def topics(broker):
    with contextlib.closing(Topics(broker.servers)) as topics:
        yield topics


def bridged(topics, cluster, properties=(), **options):
    count = topics.count(topics.input)
    with cluster.client() as client, running(bridge := topics.bridge(client, properties, **options)) as until:
        until(lambda: bridge.totals.record_count == count)
    assert topics.committed() == count
    return topics.read(topics.output), topics.read(topics.rejects)


def test_a_record_becomes_a_result_or_a_dead_letter(topics, cluster):
    good = [
        b'{\r\n  "n": 1,\n "s": "a\\nb"\n}\n',
        b'\xef\xbb\xbf{"n": 2}',
        b' {"n": 123456789012345678901234}',
    ]
    bad = [
        b"",
        b" ",
        b"null",
        b"[]",
        b'[{"n": 1},',
        b'{"n":',
        b"1}",
        b'{"n": 1, "s": "\xff"}',
    ]
    bad += [b'{"n": 1, "s": "a\nb"}', b'{"n": 1}, "matches": []', b"\0\0\0\0\1\x06tea"]
    values = [None, *bad, b'{"n": 0}', *good, None]
    topics.send(values, key=b"k", headers=[("trace", b"t")])
    results, rejects = bridged(topics, cluster)
    source = {"topic": topics.input, "partition": 0}
    assert [json.loads(one.value()) for one in results] == [
        source | {"offset": values.index(one), "matches": ["positive"], "event": json.loads(one)}
        for one in good
    ]
    assert b"\n" not in results[0].value()
    assert [one.value() for one in rejects] == bad
    assert {(one.key(), one.headers()[0]) for one in results + rejects} == {(b"k", ("trace", b"t"))}
    headers = dict(rejects[0].headers())
    assert json.loads(headers["pubsub.source"]) == source | {"offset": 1}
    assert json.loads(headers["pubsub.error"])["code"] == "bad_event"


def test_a_form_keeps_its_cells_among_records_of_json():
    records = [mock.Mock(value=lambda text=text: text) for text in (b'{"n": NaN}', b"n=09", b'{"n": x}')]
    for record in records:
        record.headers = lambda: [("content-type", b"application/x-www-form-urlencoded")]
    (engine := Engine()).subscribe("n = 9 AND n = '09'")
    found = engine.publish(payload_from_lines(events_of(records, None).documents()), strict=False)
    assert found.counts.tolist() == [0, 1, 0] and list(found.refused) == [2]


def test_oversized_records_batches_and_results_are_handled(topics, cluster):
    large, huge = (json.dumps({"n": 1, "s": "x" * size}).encode() for size in (3_000, 70_000))
    topics.send([b'{"many": 1}', b'{"many": 1}', huge, large], key=b"k")
    topics.send([b'{"n": 1}'], key=b"k" * 3_000, headers=[("h", b"v" * 3_000)])
    tight = {"producer.message.max.bytes": "2000", "queue.buffering.max.messages": "2"}
    results, (reject,) = bridged(topics, cluster, tight)
    bodies = [json.loads(one.value()) for one in results]
    for offset, ids in {0: MANY, 1: MANY, 3: ["positive"], 4: ["positive"]}.items():
        parts = [body for body in bodies if body["offset"] == offset]
        assert [name for part in parts for name in part["matches"]] == ids
        assert [part["part"] for part in parts] == list(range(1, parts[0]["parts"] + 1))
    assert reject.value() and huge.startswith(reject.value())
    assert int(dict(reject.headers())["pubsub.truncated"]) == len(huge)


def test_a_stop_during_an_outage_commits_nothing(topics, cluster, caplog, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.gateway.kafka.bridge.STOP_S_MAX", 0)
    topics.send([b'{"n": 1}', None, None])
    with (
        stopped(cluster),
        cluster.client(timeout_s=2) as client,
        pytest.raises(PubSubError, match="stopped while waiting"),
        running(topics.bridge(client, batch_records=1)) as until,
    ):
        until(lambda: "waiting for the cluster" in caplog.text)
    assert topics.committed() == topics.count(topics.rejects) == 0


def test_a_quota_delays_records_instead_of_refusing_them(cluster, caplog):
    with cases.throttled(cluster) as (client, lift):
        request = MatchRequest(client, [b"{}"])
        wait_until(lambda: request.outcomes(0.05) or "waiting for the cluster" in caplog.text, "the refusal")
        assert request.outcomes(0) is None
        lift()
        wait_until(lambda: request.outcomes(0.05), "the answer")
        assert request.outcomes(0) == [[]]


def test_offsets_wait_for_every_earlier_acknowledgement():
    producer, batches = Mock(), [[TopicPartition("in", 0, offset)] for offset in (1, 2, 3)]
    outbox = Outbox(producer)
    for batch in batches:
        outbox.write(batch, [("out", (b"", None, []))])
    first, second, third = (call.kwargs["on_delivery"] for call in producer.produce.call_args_list)
    second(None, Mock())
    assert list(outbox.acknowledged()) == []
    first(None, Mock())
    assert [batch[0].offset for batch in outbox.acknowledged()] == [1, 2]
    third(KafkaError(KafkaError._MSG_TIMED_OUT), Mock())
    with pytest.raises(PubSubError, match="did not accept"):
        next(outbox.acknowledged())


def test_closing_gives_up_on_an_unresponsive_broker(caplog, monkeypatch):
    monkeypatch.setattr(clients, "CLOSE_S_MAX", 0)
    answered = threading.Event()
    consumer = Mock(commit=lambda **_: answered.wait(WAIT_S_MAX) and [])
    with (
        pytest.raises(PubSubError, match="last offsets could not be committed"),
        clients.closing_clients(consumer, Mock(), SETTINGS),
    ):
        pass
    answered.set()
    assert "does not respond" in caplog.text


def test_latest_skips_only_what_precedes_the_first_start(topics, cluster, caplog):
    cases.check_latest_skips_only_what_precedes_the_first_start(topics, cluster, caplog)


def test_latest_reads_a_partition_that_is_added_later(topics, cluster):
    cases.check_latest_reads_a_partition_that_is_added_later(topics, cluster)


def test_latest_reads_what_retention_has_left(broker, topics, cluster, caplog):
    def fill():
        for _ in range(150):  # the mock keeps 5 MB of a partition
            topics.send([json.dumps({"n": 1, "pad": os.urandom(25_000).hex()})])
        return topics.bounds(0)

    broker.create(topics.input, PARTITIONS)
    cases.check_latest_reads_what_retention_has_left(topics, cluster, caplog, fill)


@pytest.mark.parametrize("early_count", [0, 10])
def test_a_new_topic_is_read_whole_after_a_restart(broker, topics, cluster, early_count):
    recreate = partial(broker.recreate, topics.input, PARTITIONS)
    cases.check_a_new_topic_is_read_whole_after_a_restart(
        topics, cluster, recreate, early_count, cases.SHORT_SESSION
    )


@pytest.mark.parametrize(
    ("count", "group"), [(150, cases.SHORT_SESSION), (100, {"group.protocol": "consumer"})]
)
def test_a_new_topic_that_has_outgrown_the_offsets_is_read_whole(broker, topics, cluster, count, group):
    recreate = partial(broker.recreate, topics.input, PARTITIONS)
    cases.check_a_new_topic_that_has_outgrown_the_offsets_is_read_whole(
        topics, cluster, recreate, count, group
    )


@pytest.fixture
def own_cluster():
    with Cluster(workers=1, pin=False) as cluster:
        with cluster.client() as client:
            client.subscribe("n > 0")
        yield cluster


def count_read(topics, cluster, properties=()):
    """Run a bridge until it has no lag, and return how many records it has read."""
    count, properties = topics.count(topics.input), cases.SHORT_SESSION | dict(properties)
    with cluster.client() as client, running(bridge := topics.bridge(client, properties)) as until:
        until(lambda: bridge.totals.record_count and topics.committed() == count)
    return bridge.totals.record_count


def test_a_recovery_takes_the_bridge_back(topics, own_cluster, caplog, tmp_path):
    cases.check_a_recovery_takes_the_bridge_back(
        topics, own_cluster, caplog, tmp_path / "backup", cases.SHORT_SESSION, False
    )


def test_a_backup_without_bookmarks_gets_all_records_but_a_new_cluster_none(
    topics, cluster, own_cluster, tmp_path
):
    with own_cluster.client() as client:
        client.backup(tmp_path / "backup")
    topics.send([cases.EVENT] * 10)
    assert count_read(topics, own_cluster) == 10
    cases.recover(own_cluster, tmp_path / "backup")
    topics.send([cases.EVENT])
    assert count_read(topics, own_cluster) == 11
    topics.send([cases.EVENT])
    assert count_read(topics, cluster) == 1


@pytest.mark.parametrize("comes_back", [True, False])
def test_a_new_assignment_waits_for_the_bookmarks(topics, own_cluster, caplog, monkeypatch, comes_back):
    monkeypatch.setattr("pubsub_cluster.gateway.kafka.bridge.STOP_S_MAX", 10 * comes_back)
    topics.send([cases.EVENT])
    outcome = contextlib.nullcontext() if comes_back else pytest.raises(PubSubError, match="while waiting")
    with own_cluster.client() as client:
        monkeypatch.setattr(client, "whoami", Mock(return_value=client.whoami()))
        own_cluster.kill()
        with outcome, running(topics.bridge(client)) as until:
            until(lambda: "waiting for the cluster's bookmarks" in caplog.text)
            if comes_back:
                own_cluster.start()
                until(lambda: topics.committed() == 1)
    assert topics.count(topics.output) == comes_back


def test_an_offset_beyond_the_end_is_replaced_at_the_start(topics, cluster):
    topics.send([cases.EVENT] * 10)
    topics.commit(0, 100)
    with cluster.client() as client, running(topics.bridge(client, cases.SHORT_SESSION)) as until:
        until(lambda: topics.committed() == 10)
    assert topics.count(topics.output) == 10


def test_a_new_topic_is_read_whole_after_a_pause(broker, topics, cluster, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.gateway.kafka.bridge.UNPOLLED_S_MAX", 0.2)
    topics.send([cases.EVENT] * 100)
    with cluster.client() as client, running(bridge := topics.bridge(client, cases.SHORT_SESSION)) as until:
        until(lambda: topics.committed() == 100)
        broker.recreate(topics.input, PARTITIONS)
        cases.send_new(topics, range(10))
        until(lambda: bridge.totals.record_count == 110)
        with stopped(cluster):
            cases.send_new(topics, [10])
            until(lambda: bridge._is_paused)
            cases.send_new(topics, range(11, 150))
        until(lambda: topics.committed() == 150)
    assert cases.new_numbers(topics) == set(range(150))


def test_latest_reads_nothing_without_a_committed_start(broker, topics, cluster):
    topics.send([cases.EVENT])
    broker.fail_next(OFFSET_COMMIT, [KafkaError.GROUP_AUTHORIZATION_FAILED])
    with (
        cluster.client() as client,
        pytest.raises(PubSubError, match="starting offsets could not be committed"),
        running(topics.bridge(client, {"consumer.auto.offset.reset": "end"})) as until,
    ):
        until(lambda: False)


def test_a_wait_beyond_the_poll_interval_repeats_nothing(topics, cluster, caplog):
    cases.check_a_wait_beyond_the_poll_interval_repeats_nothing(topics, cluster, caplog)


def test_a_waiting_bridge_lets_its_group_rebalance(topics, cluster, caplog, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.gateway.kafka.bridge.UNPOLLED_S_MAX", 0.2)
    cases.check_a_waiting_bridge_lets_its_group_rebalance(topics, cluster, caplog, cases.SHORT_SESSION)


def test_transaction_markers_leave_no_lag(topics, cluster):
    cases.check_transaction_markers_leave_no_lag(topics, cluster)


@pytest.mark.parametrize(
    ("interval_ms", "message"), [("50", "keeps failing"), ("600000", "last offsets could not be committed")]
)
def test_refused_commits_fail_the_bridge(broker, topics, cluster, caplog, monkeypatch, interval_ms, message):
    monkeypatch.setattr(offsets, "FAILING_S_MAX", 0)
    in_background = interval_ms == "50"
    topics.send([cases.EVENT])
    broker.fail_next(OFFSET_COMMIT, [KafkaError.GROUP_AUTHORIZATION_FAILED] * 1000)
    with (
        cluster.client() as client,
        pytest.raises(PubSubError, match=f"{message}.*authorization failed"),
        running(bridge := topics.bridge(client, {"auto.commit.interval.ms": interval_ms})) as until,
    ):
        until(lambda: bridge.totals.record_count and not in_background)
    assert not in_background or "committing offsets failed (1 in a row)" in caplog.text


def test_commit_monitor_fails_only_after_lasting_consecutive_failures(monkeypatch):
    monitor, refused = offsets.CommitMonitor(SETTINGS), KafkaError(KafkaError.TOPIC_AUTHORIZATION_FAILED)
    partly = [Mock(error=None), Mock(error=refused)]
    for _ in range(2 * offsets.FAILED_COMMITS_MAX):
        monitor.on_commit(refused, [])
    monitor.check()  # many failures, but not for long
    monkeypatch.setattr(offsets, "FAILING_S_MAX", 0)
    monitor.on_commit(None, partly[:1])
    for _ in range(offsets.FAILED_COMMITS_MAX):
        monitor.check()
        monitor.on_commit(None, partly)
    with pytest.raises(PubSubError, match="keeps failing"):
        monitor.check()


def test_retriable_errors_are_logged_and_survived(broker, topics, cluster, caplog):
    properties = {
        "consumer.fetch.error.backoff.ms": "10",
        "consumer.topic.metadata.refresh.interval.ms": "200",
        "consumer.topic.metadata.propagation.max.ms": "0",
    }
    topics.send([cases.EVENT])
    # Several of each: librdkafka ignores the response to a fetch that a pause or a seek has outdated.
    broker.fail_next(FETCH, [KafkaError.REQUEST_TIMED_OUT, KafkaError.NETWORK_EXCEPTION] * 5)
    with (
        cluster.client() as client,
        running(topics.bridge(client, cases.SHORT_SESSION | properties)) as until,
    ):
        until(lambda: topics.committed() == 1)
        assert "Request timed out" in caplog.text and "disconnected before response" in caplog.text
        broker.set_topic_error(topics.input, KafkaError.UNKNOWN_TOPIC_OR_PART)
        until(lambda: "Unknown topic" in caplog.text)
        broker.set_topic_error(topics.input, 0)
        topics.send([cases.EVENT])
        until(lambda: topics.committed() == 2)
    assert cases.result_positions(topics) == [(0, 0), (0, 1)]


def test_an_error_that_is_not_retriable_ends_the_bridge(broker, topics, cluster):
    topics.send([cases.EVENT])
    broker.fail_next(FETCH, [KafkaError.TOPIC_AUTHORIZATION_FAILED] * 1000)
    with (
        cluster.client() as client,
        pytest.raises(PubSubError, match="Kafka reported an error"),
        running(topics.bridge(client)) as until,
    ):
        until(lambda: False)


def test_command_bridges_over_tcp_with_an_account_until_sigterm(topics, cluster, endpoint, tmp_path):
    account, config, log = tmp_path / "account.json", tmp_path / "kafka.properties", tmp_path / "log"
    with cluster.client() as owner, cluster.client(tenant="acme") as tenant:
        account.write_text(json.dumps(owner.account_add("bridge", roles=["publisher"], tenant="acme")))
        tenant.subscribe("n = 1", id="ours")
    config.write_bytes(f"\ufeff# comment\r\nsasl.password = {SECRET}\r\n\r\ndebug=conf\r\n".encode())
    topics.send([b'{"n": 1}', b'{"n": 2}', None, SECRET], key=b"k")
    options = ["--endpoint", endpoint, "--credentials", account, "--kafka-config", config, "--json"]
    options += ["--unmatched", "--no-event", "--kafka-option", "auto.commit.interval.ms=600000"]
    with log.open("w") as stderr, topics.process(*options, stdout=subprocess.PIPE, stderr=stderr) as process:
        wait_until(lambda: process.poll() or "refused records" in log.read_text(), "the last record")
        process.terminate()
        totals = json.loads(process.communicate(timeout=WAIT_S_MAX)[0])
    assert totals == {"record_count": 4, "match_count": 1, "dead_letter_count": 1, "tombstone_count": 1}
    assert (process.returncode, topics.committed()) == (0, 4)
    results = [json.loads(one.value()) for one in topics.read(topics.output)]
    assert [(one["matches"], "event" in one) for one in results] == [(["ours"], False), ([], False)]
    assert "sasl.password" in log.read_text() and SECRET not in log.read_text()


def test_an_account_that_cannot_publish_is_refused_at_the_start(topics, cluster):
    with cluster.client() as owner:
        token = owner.account_add("reader", roles=["subscriber"])["token"]
    with cluster.client(token=token) as client, pytest.raises(ForbiddenError):
        topics.bridge(client).run()


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--from=out", "named twice"),
        ("--from=^.*", "invalid topic"),
        ("--kafka-option=producer.acks=0", "conflicts"),
        ("--kafka-option=enable.auto.offset.store=true", "conflicts"),
        (f"--kafka-option=sasl.password {SECRET}==", "number 2 is not"),
        (f"--kafka-option=sasl.pasword={SECRET}", "sasl.pasword"),
        (f"--kafka-option=security.protocol={SECRET}", "[redacted]"),
    ],
)
def test_bad_settings_are_explained_without_secrets(topics, cluster, option, message):
    arguments = ["bridge", "kafka", f"--data={cluster.data_dir}", f"--brokers={topics.servers}"]
    arguments += ["--from=in", "--to=out", f"--kafka-option=sasl.password={SECRET}", option]
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 1 and message in result.output and SECRET not in result.output
