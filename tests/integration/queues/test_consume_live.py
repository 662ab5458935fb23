"""`queue_consume` with threads, an event loop and a real network."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from pubsub_cluster import AsyncClient, AuthenticationError, Client, ForbiddenError
from pubsub_cluster.client.operations import consuming
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.proxy import Proxy, tcp_cluster

pytestmark = pytest.mark.cluster
LEASE_S = 2


@pytest.fixture
def cluster():
    with tcp_cluster(pin=False) as cluster, cluster.client() as client:
        client.subscribe_many({"expr": "n > 0", "owner": owner} for owner in "abc")
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        client.queue_put("q")
        client.publish({"n": 1})
        yield client


def consume_blocking(cluster, handler, **options):
    with cluster.client() as client:
        return client.queue_consume("q", handler, **options)


def consume_in_a_loop(cluster, handler, **options):
    async def main():
        async with AsyncClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as client:
            return await client.queue_consume("q", handler, **options)

    return asyncio.run(main())


def consume_with_a_coroutine(cluster, handler, **options):
    async def coroutine(owner, items):
        await asyncio.to_thread(handler, owner, items)

    return consume_in_a_loop(cluster, coroutine, **options)


@pytest.mark.parametrize("consume", [consume_blocking, consume_in_a_loop, consume_with_a_coroutine])
def test_a_slow_handler_keeps_its_lease_and_another_consumer_gets_the_rest(cluster, client, consume):
    def slow(owner, items):
        assert not client.queue_consume("q", lambda *got: others.append(got), wait_s=1.5 * LEASE_S)["failed"]

    others = []
    assert consume(cluster, slow, wait_s=0, lease_s=LEASE_S) == {"handled": 1, "failed": 0}
    assert [(owner, item.attempt) for owner, [item] in others] == [("b", 1), ("c", 1)]
    assert client.queue_get("q")["backlog"] == 0
    wait_until(lambda: not any("leases" in one.name for one in threading.enumerate()), "the thread's end")


def test_a_hung_handler_loses_its_items_to_another_consumer(cluster, client, monkeypatch):
    def hang(owner, items):
        while not any(one.owner == owner for one in taken):
            received = client.queue_receive("q", wait_s=WAIT_S_MAX)
            assert received
            client.queue_ack("q", received)
            taken.extend(received)

    taken = []
    monkeypatch.setattr(consuming, "RENEWED_LEASES_MAX", 1)
    assert not consume_blocking(cluster, hang, wait_s=0, lease_s=0.5)["failed"]
    assert [one.attempt for one in taken if one.owner == "a"] == [2]


def test_a_coroutine_fails_only_its_owner_and_a_cancelled_one_costs_no_attempt(cluster, client):
    async def handler(owner, items):
        await asyncio.sleep(0)
        if owner == "a":
            (child := asyncio.ensure_future(asyncio.sleep(WAIT_S_MAX))).cancel()
            await child
        if owner == "c":
            asyncio.current_task().cancel()
            await asyncio.sleep(WAIT_S_MAX)

    with pytest.raises(asyncio.CancelledError):
        consume_in_a_loop(cluster, handler)
    assert [(item.owner, item.attempt) for item in client.queue_waiting("q")] == [("a", 1), ("c", 0)]


def test_it_outlasts_a_cut_network_and_a_restart(cluster, client, caplog, monkeypatch):
    def outages():
        return caplog.text.count("waits for the cluster")

    monkeypatch.setattr(consuming, "PAUSE_S", 0.05)
    account, seen, stop = client.account_add("mailer", roles=["subscriber"]), set(), threading.Event()
    with (
        contextlib.closing(Proxy(cluster.config.listen)) as proxy,
        Client(proxy.endpoint, credentials=account, timeout_s=0.5) as remote,
        ThreadPoolExecutor() as threads,
    ):
        handler = lambda owner, items: seen.update((owner, item.event["n"]) for item in items)  # noqa: E731
        try:
            with proxy.down():  # it may start before the cluster
                running = threads.submit(remote.queue_consume, "q", handler, stop=stop, lease_s=LEASE_S)
                wait_until(outages, "a failed call")
            wait_until(lambda: len(seen) == 3, "the first mails")
            before = outages()
            with proxy.down():
                client.publish({"n": 2})
                wait_until(lambda: outages() > before, "a failed call")
            cluster.kill()
            cluster.start()
            client.publish({"n": 3})
            wait_until(lambda: len(seen) == 9 and not client.queue_get("q")["backlog"], "all mails")
            with proxy.down():
                stop.set()
                assert running.result(WAIT_S_MAX)["handled"] >= 9
        finally:
            stop.set()


def test_an_account_without_the_role_raises(cluster, client):
    account = client.account_add("feed", roles=["publisher"])
    with Client(cluster.config.listen, credentials=account) as remote, pytest.raises(ForbiddenError):
        remote.queue_consume("q", print)


def test_an_account_that_is_revoked_meanwhile_raises(cluster, client):
    account = client.account_add("mailer", roles=["subscriber"])
    with Client(cluster.config.listen, credentials=account) as remote, pytest.raises(AuthenticationError):
        remote.queue_consume("q", lambda *_: client.account_revoke("mailer"))
