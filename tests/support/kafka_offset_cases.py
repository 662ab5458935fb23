"""Checks of the bridge's offsets that run both on the mock and on a real broker.

Each takes `Topics` and a `Cluster` in which ``{"n": 1}`` matches.
"""

import contextlib
import json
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


def result_positions(topics):
    bodies = [json.loads(one.value()) for one in topics.read(topics.output)]
    return sorted((body["partition"], body["offset"]) for body in bodies)


def check_latest_skips_only_what_precedes_the_first_start(topics, cluster, caplog):
    latest = SHORT_SESSION | {"auto.offset.reset": "latest"}
    topics.send([EVENT] * 2)
    with cluster.client() as client, caplog.at_level("INFO"):
        with running(topics.bridge(client, latest)) as until:
            until(lambda: "assigned" in caplog.text)
        assert topics.offsets() == [2, 0, 0, 0]
        for partition in range(PARTITIONS):
            topics.send([EVENT], partition)
        with running(topics.bridge(client, latest)) as until:
            until(lambda: topics.offsets() == [3, 1, 1, 1])
    assert result_positions(topics) == [(0, 2), (1, 0), (2, 0), (3, 0)]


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
