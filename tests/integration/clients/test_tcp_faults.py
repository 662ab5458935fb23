"""The client behind a proxy that holds or discards bytes, and its errors for a wrong address."""

import asyncio
import contextlib
import multiprocessing
import os
import random
import socket

import pytest

from pubsub_cluster import AsyncClient, AuthenticationError, Client, ReplyTimeoutError
from pubsub_cluster.client import session
from pubsub_cluster.client.transport import tcp_link
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.proxy import LOOPBACK, Proxy, free_port, tcp_cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def site():
    with tcp_cluster(pin=False) as cluster, cluster.client() as admin:
        yield cluster, admin, admin.account_add("app", roles=["subscriber", "publisher"])


@pytest.fixture
def proxy(site, monkeypatch):
    monkeypatch.setattr(session, "SILENCE_S", 0.3)
    with contextlib.closing(Proxy(site[0].config.listen)) as proxy:
        yield proxy


@pytest.fixture
def options(site, proxy):
    return {"endpoint": proxy.endpoint, "credentials": site[2], "timeout_s": WAIT_S_MAX}


def test_an_edit_that_a_proxy_holds_is_refused_after_a_later_one(site, proxy, options):
    admin = site[1]
    with Client(**options) as client:
        client.subscribe("price < 100", id="held")
        refused_count = admin.status()["counters"]["messages_refused"]
        with proxy.holding():
            client._session.timeout_s = 0.1
            with pytest.raises(ReplyTimeoutError):
                client.update("held", "price < 200")
            client._session.timeout_s = WAIT_S_MAX
            client.update("held", "price < 300")
        wait_until(lambda: admin.status()["counters"]["messages_refused"] > refused_count, "a refusal")
        assert client.describe("held", expression=True)["expr"] == "price < 300"


def test_a_reconnection_shuts_out_neither_a_forked_child_nor_a_client_of_the_same_publisher(proxy, options):
    def reconnect_and_publish():
        client.publish({"n": 1})
        client._session._transport._cut()
        client.publish({"n": 2})
        assert client._session.connection.reconnect_count

    with Client(**options, publisher="shop") as client, Client(**options, publisher="shop") as other:
        other.publish({"n": 0})
        reconnect_and_publish()
        child = multiprocessing.get_context("fork").Process(target=reconnect_and_publish)
        child.start()
        child.join(WAIT_S_MAX)
        assert child.exitcode == 0
        assert [one.publish({"n": 3}).match_count for one in (client, other)] == [0, 0]


@pytest.mark.parametrize("has_tcp_info", [True, False])
def test_short_timeouts_outlast_a_proxy_that_discards_bytes(proxy, options, monkeypatch, has_tcp_info):
    monkeypatch.setattr(tcp_link, "HAS_TCP_INFO", has_tcp_info)

    def is_answered():
        with contextlib.suppress(ReplyTimeoutError):
            return client.whoami()

    with Client(**options) as client:
        client.hello()
        client._session.timeout_s = 0.2
        proxy.black_hole()
        wait_until(is_answered, "a new connection")


def test_cancelled_calls_outlast_a_proxy_that_discards_bytes(proxy, options):
    async def call_until_answered():
        async with AsyncClient(**options) as client:
            await client.hello()
            proxy.black_hole()
            while True:
                with contextlib.suppress(TimeoutError):
                    return await asyncio.wait_for(client.whoami(), 0.2)

    assert asyncio.run(asyncio.wait_for(call_until_answered(), WAIT_S_MAX))["account"] == "app"


def test_copies_of_a_client_that_was_made_before_a_memory_snapshot_differ(site, monkeypatch):
    cluster, _, _ = site
    with cluster.client(tenant="snapshots") as admin:
        admin.queue_put("mail")
        for owner in "ann", "bob":
            with monkeypatch.context() as patch:
                patch.setattr(os, "urandom", random.Random(1).randbytes)
                copy = cluster.client(tenant="snapshots")
            with copy:
                copy.subscribe(f"name = '{owner}'", owner=owner)
                copy.publish({"name": owner})
        assert sorted(item.owner for item in admin.queue_receive("mail")) == ["ann", "bob"]


def error_of(endpoint, credentials, kind=ReplyTimeoutError):
    # ZeroMQ may close a refused connection before it has said why. Then only a later attempt finds out.
    timeout_s = 1 if kind is ReplyTimeoutError else WAIT_S_MAX
    with (
        Client(endpoint=endpoint, credentials=credentials, timeout_s=timeout_s) as client,
        pytest.raises(kind) as found,
    ):
        client.whoami()
    assert "--data" not in str(found.value)
    return found.value.fields["step"], found.value.condition


def test_an_error_names_the_step_that_failed(site):
    cluster, admin, account = site
    step, condition = error_of(f"tcp://{LOOPBACK}:{free_port()}", account)
    assert step == "connection" and "refused the connection" in condition
    with socket.create_server((LOOPBACK, 0)) as mute:
        step, condition = error_of(f"tcp://{LOOPBACK}:{mute.getsockname()[1]}", account)
    assert step == "handshake" and "got no answer" in condition
    assert error_of(cluster.config.listen, {**account, "server_key": account["public_key"]})[0] == "handshake"
    revoked = admin.account_add("former", roles=["publisher"])
    admin.account_revoke("former")
    for credentials in None, revoked:
        assert error_of(cluster.config.listen, credentials, AuthenticationError)[0] == "account"
