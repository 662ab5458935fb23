"""A caller that waits for room in a queue does not hold back the others of a shared client."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from pubsub_cluster import AsyncClient, Cluster
from tests.support.clusters import WAIT_S_MAX, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("shared-client")]
LOGIN, ORDER = {"login": "ann"}, {"total": 5}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as started, started.client(timeout_s=WAIT_S_MAX) as client:
        client.queue_put("prices", owners=["traders"], key="symbol")  # so that the order counts
        client.subscribe("EXISTS login", owner="audit")
        yield started


@pytest.fixture
def client(cluster):
    with cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.queue_put("audit", owners=["audit"], backlog_max=1)
        client.publish(LOGIN)
        yield client
        client.queue_delete("audit")


@pytest.mark.parametrize("form", [list, iter])
def test_a_waiting_thread_does_not_block_the_others(client, form):
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(client.publish, form([LOGIN]))
        wait_until(lambda: client.queue_get("audit")["refused"], "the queue refuses")
        client.publish(ORDER)
        client.publish_soon(ORDER).result()
        assert not waiting.done()
        client.queue_delete("audit")
        waiting.result()


def test_waiting_tasks_do_not_block_one_that_began_before_the_refusal(cluster, client):
    async def publish():
        async with AsyncClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as shared:
            *waiting, order = [asyncio.create_task(shared.publish(one)) for one in [LOGIN] * 20 + [ORDER]]
            await order
            assert not any(one.done() for one in waiting)
            await shared.queue_delete("audit")
            await asyncio.gather(*waiting)

    asyncio.run(publish())


def test_publish_stays_behind_a_refused_batch_of_publish_soon(client):
    earlier = client.publish_soon(LOGIN)
    with ThreadPoolExecutor(1) as pool:
        later = pool.submit(client.publish, ORDER)
        wait_until(lambda: client.queue_get("audit")["refused"] >= 3, "the batch was resent")
        assert not later.done()
        client.queue_delete("audit")
        earlier.result()
        later.result()
