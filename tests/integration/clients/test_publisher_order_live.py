"""The order of a client's batches with real workers, kills and asyncio."""

import asyncio
import os
import signal

import orjson
import pytest

from pubsub_cluster import AsyncClient, Cluster
from pubsub_cluster.gateway.http.publishing import PublishingClient
from pubsub_cluster.protocol.messages import Answer
from tests.support.clusters import WAIT_S_MAX
from tests.support.publisher_order import TOO_MANY, generated, reading, rises, started, told

pytestmark = pytest.mark.cluster


def check_that_tasks_are_told_in_the_order_of_their_start(cluster, client):
    batches = generated(1_000)

    async def publish():
        async with AsyncClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as publisher:
            await asyncio.gather(*map(publisher.publish, batches))

    asyncio.run(publish())
    assert told(client) == rises(batches)


def check_that_the_gateways_callers_do_not_wait_for_each_other(cluster, client):
    async def publish():
        async with PublishingClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as gateway:
            await gateway.status()
            bodies = map(orjson.dumps, (TOO_MANY, [reading(0)]))
            sent = [gateway.start_publish(body, Answer.NONE, {}, (1 << 20, 1_000), None) for body in bodies]
            await gateway.finish(sent[1])
            assert sent[1].refusal is None

    asyncio.run(publish())
    assert told(client) == [0]


def check_that_order_outlasts_kills(cluster, client):
    batches = generated(1)
    worker = client.status()["workers"][0]["pid"]
    for count, _ in enumerate(client.publish_stream(iter(batches), in_flight=16)):
        if count == 10:
            os.kill(worker, signal.SIGKILL)
        elif count == 30:
            cluster.kill()
            cluster.start()
    assert told(client) == rises(batches)


def test_order_in_a_real_cluster():
    """One test, since the checks share a cluster, and a module's cluster must not be restarted."""
    with started(Cluster, shards=2, pin=False) as cluster, cluster.client() as client:
        for check in (
            check_that_tasks_are_told_in_the_order_of_their_start,
            check_that_the_gateways_callers_do_not_wait_for_each_other,
            check_that_order_outlasts_kills,
        ):
            client.queue_put("alerts", key="listing", owners=["ann"])
            check(cluster, client)
            client.queue_delete("alerts")
