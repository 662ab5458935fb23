"""The bridge on a real broker. ``BRIDGE_KILLS`` sets the number of kills."""

import contextlib
import json
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from pubsub_cluster import Cluster, PubSubError
from tests.support import kafka_offset_cases as cases
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.kafka_bridges import PARTITIONS, Topics, running

pytestmark = [pytest.mark.external, pytest.mark.cluster]
KILLS = int(os.environ.get("BRIDGE_KILLS", "6"))
OUTPUT_BYTES_MAX = "500000"
FITTING = {"producer.message.max.bytes": OUTPUT_BYTES_MAX}
each_group_protocol = pytest.mark.parametrize(
    "group",
    [{}, {"partition.assignment.strategy": "cooperative-sticky"}, {"group.protocol": "consumer"}],
    ids=["eager", "cooperative", "consumer"],
)


@pytest.fixture
def cluster():
    with Cluster(pin=False) as cluster:
        with cluster.client() as client:
            client.subscribe("n >= 0", id="all")
        yield cluster


@pytest.fixture
def admin(kafka):
    return AdminClient({"bootstrap.servers": kafka.servers})


@pytest.fixture
def topics(kafka, admin):
    with contextlib.closing(Topics(kafka.servers)) as topics:
        new = [NewTopic(name, PARTITIONS) for name in (topics.input, topics.rejects)]
        new.append(NewTopic(topics.output, PARTITIONS, config={"max.message.bytes": OUTPUT_BYTES_MAX}))
        for created in admin.create_topics(new).values():
            created.result(WAIT_S_MAX)
        yield topics


@contextlib.contextmanager
def traffic(topics):
    """Keep sending numbered records; every tenth is malformed."""

    def send():
        count = 0
        while not ended.wait(0.02):
            values = [b'{"n": %d}' % n if n % 10 else b"bad %d" % n for n in range(count, count + 10)]
            topics.send(values, count // 10 % PARTITIONS)
            count += 10

    ended = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(send)
        try:
            yield
        finally:
            ended.set()
        sending.result()


def check_nothing_lost(topics):
    count = topics.count(topics.input)
    wait_until(lambda: topics.committed() == count, "all offsets are committed")
    results = [json.loads(one.value()) for one in topics.read(topics.output)]
    rejects = [int(one.value().split()[1]) for one in topics.read(topics.rejects)]
    assert all(one["matches"] == ["all"] for one in results)
    assert {one["event"]["n"] for one in results} == {n for n in range(count) if n % 10}
    assert set(rejects) == set(range(0, count, 10))
    print(f"{count} records, none lost, {len(results) + len(rejects) - count} repeated")


@pytest.mark.quick
def test_a_result_that_the_broker_refuses_is_not_committed(topics, cluster):
    topics.send([json.dumps({"n": 1, "text": ["x" * 1000] * 600}), b'{"n": 2}'])
    with cluster.client() as client:
        with pytest.raises(PubSubError, match=r"producer\.message\.max\.bytes"):
            topics.bridge(client, batch_records=1).run()
        assert topics.committed() == 0
        with running(topics.bridge(client, FITTING)) as until:
            until(lambda: topics.committed() == 2)
    assert {json.loads(one.value())["offset"] for one in topics.read(topics.output)} == {0, 1}


@each_group_protocol
def test_rebalances_lose_nothing(topics, cluster, group):
    with cluster.client() as client, running(first := topics.bridge(client, FITTING | group)) as until:
        with traffic(topics):
            until(lambda: first.totals.record_count)
            with running(second := topics.bridge(client, FITTING | group)):
                until(lambda: second.totals.record_count > 100)
        check_nothing_lost(topics)


def test_latest_skips_only_what_precedes_the_first_start(topics, cluster, caplog):
    cases.check_latest_skips_only_what_precedes_the_first_start(topics, cluster, caplog)


def test_latest_reads_a_partition_that_is_added_later(topics, cluster):
    cases.check_latest_reads_a_partition_that_is_added_later(topics, cluster)


def test_latest_reads_what_retention_has_left(topics, cluster, admin, caplog):
    def fill():
        topics.send([cases.EVENT] * 10)
        [deleted] = admin.delete_records([TopicPartition(topics.input, 0, 3)]).values()
        deleted.result(WAIT_S_MAX)
        return topics.bounds(0)

    cases.check_latest_reads_what_retention_has_left(topics, cluster, caplog, fill)


@pytest.fixture
def recreate(topics, admin):
    def recreate():
        admin.delete_topics([topics.input])[topics.input].result(WAIT_S_MAX)
        admin.create_topics([NewTopic(topics.input, PARTITIONS)])[topics.input].result(WAIT_S_MAX)

    return recreate


@each_group_protocol
def test_a_new_topic_is_read_whole_after_a_restart(topics, cluster, recreate, group):
    cases.check_a_new_topic_is_read_whole_after_a_restart(topics, cluster, recreate, 10, group)


@each_group_protocol
def test_a_new_topic_that_has_outgrown_the_offsets_is_read_whole(topics, cluster, recreate, group):
    cases.check_a_new_topic_that_has_outgrown_the_offsets_is_read_whole(topics, cluster, recreate, 150, group)


@each_group_protocol
def test_a_topic_that_is_replaced_between_two_runs_is_read_whole(topics, cluster, recreate, group):
    cases.check_a_topic_that_is_replaced_between_two_runs_is_read_whole(topics, cluster, recreate, group)


@each_group_protocol
@pytest.mark.parametrize("is_left_running", [False, True], ids=["stopped", "running"])
def test_a_recovery_takes_the_bridge_back(topics, cluster, caplog, tmp_path, group, is_left_running):
    cases.check_a_recovery_takes_the_bridge_back(
        topics, cluster, caplog, tmp_path / "backup", group, is_left_running
    )


def test_an_operators_reset_overrides_the_bookmark(topics, cluster):
    with cluster.client() as client:
        for skipped_count in 0, 5:
            topics.send([cases.EVENT] * (skipped_count + 1))
            topics.commit(0, (count := topics.count(topics.input)) - 1)
            with running(topics.bridge(client)) as until:
                until(lambda count=count: topics.committed() == count)
    assert cases.result_positions(topics) == [(0, 0), (0, 6)]


def test_latest_reads_a_topic_that_is_replaced_between_two_runs(topics, cluster, recreate, caplog):
    with cluster.client() as client, caplog.at_level("INFO"):
        with running(topics.bridge(client, cases.LATEST)) as until:
            until(lambda: "assigned" in caplog.text)
        recreate()
        wait_until(lambda: max(topics.offsets()) < 0, "the broker has dropped the offsets")
        cases.send_new(topics, range(10))
        with running(topics.bridge(client, cases.LATEST)) as until:
            until(lambda: topics.committed() == 10)
    assert cases.new_numbers(topics) == set(range(10))


def test_a_wait_beyond_the_poll_interval_repeats_nothing(topics, cluster, caplog):
    cases.check_a_wait_beyond_the_poll_interval_repeats_nothing(topics, cluster, caplog)


@each_group_protocol
def test_a_waiting_bridge_lets_its_group_rebalance(topics, cluster, caplog, group):
    cases.check_a_waiting_bridge_lets_its_group_rebalance(topics, cluster, caplog, group)


@pytest.mark.quick
def test_transaction_markers_leave_no_lag(topics, cluster):
    cases.check_transaction_markers_leave_no_lag(topics, cluster)


@contextlib.contextmanager
def refusing_commits(admin):
    """Make every record too large for the topic in which the broker keeps offsets."""

    def alter(operation, value):
        entry = ConfigEntry("max.message.bytes", value, incremental_operation=operation)
        resource = ConfigResource("topic", "__consumer_offsets", incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(WAIT_S_MAX)

    alter(AlterConfigOpType.SET, "70")
    try:
        yield
    finally:
        alter(AlterConfigOpType.DELETE, None)


@pytest.mark.parametrize("stopped", [False, True], ids=["running", "stopped"])
def test_refused_commits_fail_the_bridge(topics, cluster, admin, caplog, monkeypatch, stopped):
    if not stopped:
        monkeypatch.setattr("pubsub_cluster.gateway.kafka.offsets.FAILING_S_MAX", 0)
    topics.send([cases.EVENT])
    with (
        cluster.client() as client,
        contextlib.ExitStack() as refusal,
        pytest.raises(PubSubError, match="last offsets could not be" if stopped else "keeps failing"),
        running(topics.bridge(client, {"consumer.auto.commit.interval.ms": "100"})) as until,
    ):
        until(lambda: topics.committed() == 1)
        refusal.enter_context(refusing_commits(admin))
        until(lambda: topics.send([cases.EVENT]) or "committing offsets failed" in caplog.text)
        until(lambda: stopped)


def test_a_topic_that_is_briefly_unknown_is_waited_for(topics, cluster, admin, caplog):
    properties = {
        "consumer.topic.metadata.refresh.interval.ms": "200",
        "consumer.topic.metadata.propagation.max.ms": "0",
    }
    with (
        cluster.client() as client,
        caplog.at_level("INFO"),
        running(bridge := topics.bridge(client, properties)) as until,
    ):
        until(lambda: "assigned" in caplog.text)
        admin.delete_topics([topics.input])[topics.input].result(WAIT_S_MAX)
        until(lambda: "Unknown topic" in caplog.text)
        admin.create_topics([NewTopic(topics.input, PARTITIONS)])[topics.input].result(WAIT_S_MAX)
        topics.send([cases.EVENT])
        until(lambda: bridge.totals.record_count == 1)
    assert topics.committed() == 1


@pytest.mark.timeout(300 + 60 * KILLS)
def test_kills_lose_nothing(topics, cluster):
    # A static member takes over at once. Frequent commits and slow delivery expose a premature commit.
    properties = {"group.instance.id": "one", "auto.commit.interval.ms": 10, "linger.ms": 200, **FITTING}
    options = [
        "--data",
        cluster.data_dir,
        *(f"--kafka-option={name}={one}" for name, one in properties.items()),
    ]
    rng = random.Random(1)

    def await_progress():
        sent = topics.count(topics.input)
        wait_until(lambda: time.sleep(0.05) or bridge.poll() or topics.committed() > sent, "new commits")
        assert bridge.poll() is None

    with contextlib.ExitStack() as current:
        bridge = current.enter_context(topics.process(*options))
        with traffic(topics):
            wait_until(topics.committed, "the first commit")
            for kill in range(KILLS):
                time.sleep(rng.uniform(0, 0.3))
                if kill % 2:
                    cluster.kill()
                    cluster.start()
                else:
                    current.close()
                    bridge = current.enter_context(topics.process(*options))
                await_progress()
        check_nothing_lost(topics)
