"""Checks of the bridge's offsets that run both on the mock and on a real broker.

Each takes `Topics` and a `Cluster` in which ``{"n": 1}`` matches.
"""

import contextlib
import json
import shutil
import threading
import time
import uuid

from confluent_kafka import Producer

from tests.support.clusters import WAIT_S_MAX
from tests.support.kafka_bridges import PARTITIONS, running

EVENT = b'{"n": 1}'
POLL_INTERVAL_S = 3
SHORT_SESSION = {
    "consumer.session.timeout.ms": str(POLL_INTERVAL_S * 1000),
    "consumer.heartbeat.interval.ms": "300",
    "consumer.auto.commit.interval.ms": "50",
}
LATEST = SHORT_SESSION | {"auto.offset.reset": "latest"}


def result_positions(topics):
    bodies = [json.loads(one.value()) for one in topics.read(topics.output)]
    return sorted((body["partition"], body["offset"]) for body in bodies)


def check_latest_skips_only_what_precedes_the_first_start(topics, cluster, caplog):
    topics.send([EVENT] * 2)
    with cluster.client() as client, caplog.at_level("INFO"):
        with running(topics.bridge(client, LATEST)) as until:
            until(lambda: "assigned" in caplog.text)
        assert topics.offsets() == [2, 0, 0, 0]
        for partition in range(PARTITIONS):
            topics.send([EVENT], partition)
        with running(topics.bridge(client, LATEST)) as until:
            until(lambda: topics.offsets() == [3, 1, 1, 1])
    assert result_positions(topics) == [(0, 2), (1, 0), (2, 0), (3, 0)]


def check_latest_reads_a_partition_that_is_added_later(topics, cluster):
    """Such a partition has no offset, while the others have one."""
    topics.send([EVENT])
    topics.send([EVENT] * 2, 1)
    topics.commit(0, 1)
    with cluster.client() as client, running(topics.bridge(client, LATEST)) as until:
        until(lambda: topics.committed() == 3)
    assert result_positions(topics) == [(1, 0), (1, 1)]


def check_latest_reads_what_retention_has_left(topics, cluster, caplog, fill):
    """`fill` writes matching records to partition 0, removes some, and returns the offsets of the rest."""
    topics.commit(0, 0)
    left = fill()
    with cluster.client() as client, running(topics.bridge(client, LATEST, with_event=False)) as until:
        until(lambda: topics.committed() == left.stop)
    assert left.start > 0 and result_positions(topics) == [(0, offset) for offset in left]
    assert f"removed {left.start} records of {topics.input}/0" in caplog.text


def send_new(topics, numbers):
    """Write with a new producer, since the old one's sequence numbers belong to the deleted topic."""
    with contextlib.closing(Producer({"bootstrap.servers": topics.servers})) as writer:
        for number in numbers:
            writer.produce(topics.input, json.dumps({"n": 1, "new": number}), partition=0)
        assert writer.flush(WAIT_S_MAX) == 0


def new_numbers(topics):
    return {json.loads(one.value())["event"].get("new") for one in topics.read(topics.output)} - {None}


def check_a_new_topic_is_read_whole_after_a_restart(topics, cluster, recreate, early_count, properties):
    topics.send([EVENT] * 100)
    with cluster.client() as client:
        with running(topics.bridge(client, properties)) as until:
            until(lambda: topics.committed() == 100)
            recreate()
            send_new(topics, range(early_count))
            until(lambda: topics.count(topics.output) >= 100 + early_count)
            until(lambda: topics.committed() == early_count)
        assert topics.committed() == early_count
        send_new(topics, range(early_count, 150))
        with running(topics.bridge(client, properties)) as until:
            until(lambda: topics.committed() == 150)
    assert new_numbers(topics) == set(range(150))


def check_a_new_topic_that_has_outgrown_the_offsets_is_read_whole(
    topics, cluster, recreate, count, properties
):
    """The bridge is held, so that it cannot see the new topic while that is shorter than the old one."""
    topics.send([EVENT] * 100)
    with cluster.client() as client:
        bridge, turn = topics.bridge(client, properties), threading.Lock()
        read = bridge._read

        def read_in_turn():
            time.sleep(0.01)
            with turn:
                return read()

        bridge._read = read_in_turn
        with running(bridge) as until:
            until(lambda: topics.committed() == 100)
            with turn:
                bridge._consumer.pause(assigned := bridge._consumer.assignment())
                recreate()
                send_new(topics, range(count))
                bridge._consumer.resume(assigned)
            until(lambda: new_numbers(topics) == set(range(count)))


def check_a_topic_that_is_replaced_between_two_runs_is_read_whole(topics, cluster, recreate, properties):
    """A broker drops the offsets of a deleted topic, but a late commit brings them back."""
    topics.send([EVENT] * 100)
    with cluster.client() as client:
        with running(bridge := topics.bridge(client, properties)) as until:
            until(lambda: bridge.totals.record_count == 100)
        metadata = topics.metadata(0)
        recreate()
        send_new(topics, range(150))
        topics.commit(0, 100, metadata)
        with running(topics.bridge(client, properties)) as until:
            until(lambda: topics.committed() == 150)
    assert new_numbers(topics) == set(range(150))


def recover(cluster, backup):
    cluster.kill()
    shutil.rmtree(cluster.data_dir)
    shutil.copytree(backup, cluster.data_dir)
    cluster.start()


def check_a_recovery_takes_the_bridge_back(topics, cluster, caplog, backup, properties, is_left_running):
    """The queue must get each record that the backup lacks, and no other."""

    def send(numbers):
        for number in numbers:
            topics.send([json.dumps({"n": 1, "new": number})], number % 2)

    def start():
        return stack.enter_context(running(topics.bridge(client, properties)))

    with cluster.client() as client, contextlib.ExitStack() as stack, caplog.at_level("INFO"):
        client.queue_put("all")
        send(range(10))
        until = start()
        until(lambda: "caught up" in caplog.text)
        client.backup(backup)
        send(range(10, 20))
        until(lambda: topics.committed() == 20)
        if not is_left_running:
            stack.close()
        caplog.clear()
        recover(cluster, backup)
        if not is_left_running:
            send(range(20, 30))
            until = start()
        until(lambda: "caught up" in caplog.text)
        client.queue_resume("all")
        numbers = sorted(one.event["new"] for one in client.queue_receive("all", max=100))
    assert numbers == list(range(20 if is_left_running else 30))
    assert topics.committed() == len(numbers)


@contextlib.contextmanager
def throttled(cluster):
    """Yield a client whose quota is spent, and a function that lifts the quota."""
    tenant = f"t{uuid.uuid4().hex[:8]}"
    with cluster.client() as owner, cluster.client(tenant=tenant, wait_for_quota=True) as client:
        client.subscribe("n = 1")
        owner.quota(tenant, event_rate=1)
        client.publish([{}] * 1000)
        yield client, lambda: owner.quota(tenant, event_rate=10**6)


def check_a_wait_beyond_the_poll_interval_repeats_nothing(topics, cluster, caplog):
    properties = SHORT_SESSION | {"consumer.max.poll.interval.ms": str(POLL_INTERVAL_S * 1000)}
    for partition in range(PARTITIONS):
        topics.send([EVENT] * 10, partition)
    with (
        throttled(cluster) as (client, lift),
        caplog.at_level("INFO"),
        running(topics.bridge(client, properties, batch_records=4)) as until,
    ):
        until(lambda: "waiting for the cluster" in caplog.text)
        time.sleep(POLL_INTERVAL_S + 1.5)
        lift()
        until(lambda: topics.committed() == 10 * PARTITIONS)
    assert caplog.text.count("assigned") == 1
    assert result_positions(topics) == [(one, offset) for one in range(PARTITIONS) for offset in range(10)]


def check_a_waiting_bridge_lets_its_group_rebalance(topics, cluster, caplog, group):
    for partition in range(PARTITIONS):
        topics.send([EVENT] * 10, partition)
    with (
        throttled(cluster) as (slow_client, lift),
        cluster.client() as client,
        running(topics.bridge(slow_client, group, batch_records=4)) as until,
    ):
        until(lambda: "waiting for the cluster" in caplog.text)
        with running(second := topics.bridge(client, group)):
            until(lambda: second.totals.record_count == 20)
            lift()
            until(lambda: topics.committed() == 10 * PARTITIONS)
    expected = {(one, offset) for one in range(PARTITIONS) for offset in range(10)}
    assert set(result_positions(topics)) == expected


def check_transaction_markers_leave_no_lag(topics, cluster):
    writer = Producer({"bootstrap.servers": topics.servers, "transactional.id": topics.input})
    with contextlib.closing(writer), cluster.client() as client:
        writer.init_transactions(WAIT_S_MAX)
        with running(topics.bridge(client, SHORT_SESSION)) as until:
            for count in (1, 2):
                writer.begin_transaction()
                writer.produce(topics.input, EVENT, partition=0)
                writer.commit_transaction(WAIT_S_MAX)
                until(lambda count=count: topics.committed() == topics.count(topics.input) == 2 * count)
    assert result_positions(topics) == [(0, 0), (0, 2)]
