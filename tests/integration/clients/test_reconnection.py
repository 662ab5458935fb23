"""Listeners, requests and credentials survive the loss of a connection."""

import asyncio
import contextlib
import itertools
import subprocess
import sys
import time

import pytest

from pubsub_cluster import AsyncClient, Client, Cluster
from pubsub_cluster.base.errors import DuplicateIdError
from pubsub_cluster.client import session
from pubsub_cluster.client.blocking import run
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.messages import Op
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.gateways import listening, tenant_client
from tests.support.proxy import Proxy, tcp_cluster

pytestmark = pytest.mark.cluster
_owners = (f"owner{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def site():
    with tcp_cluster(pin=False) as cluster, cluster.client() as admin:
        roles = ["subscriber", "publisher", "operator"]
        account = admin.account_add("app", roles=roles)
        yield cluster, admin, account


@pytest.fixture
def admin(site):
    return site[1]


@pytest.fixture
def proxy(site):
    with contextlib.closing(Proxy(site[0].config.listen)) as proxy:
        yield proxy


@pytest.fixture
def options(site, proxy):
    return {"endpoint": proxy.endpoint, "credentials": site[2], "timeout_s": WAIT_S_MAX}


@pytest.fixture
def owner(admin):
    name = next(_owners)
    admin.subscribe(f'to = "{name}"', owner=name)
    return name


def take(listener, count):
    return [(note.event["n"], note.dropped) for note in itertools.islice(listener, count)]


def test_a_live_listener_continues_and_counts_what_it_missed(admin, proxy, options, owner):
    with Client(**options) as client, client.listen(owner, timeout_s=WAIT_S_MAX) as inbox:
        admin.publish([{"to": owner, "n": 0}])
        assert take(inbox, 1) == [(0, 0)]
        before, sent = admin.status(), itertools.count(1)
        with proxy.down():
            # Until the cluster has noticed and removed the listener, and once more.
            while admin.status()["listeners"] == before["listeners"]:
                admin.publish([{"to": owner, "n": next(sent)}])
            admin.publish([{"to": owner, "n": next(sent)}])
        missed = before["notifications_missed"]
        wait_until(
            lambda: not client.receive(0.05) and admin.status()["notifications_missed"] > missed, "a report"
        )
        admin.publish([{"to": owner, "n": (last := next(sent))}])
        assert take(inbox, 1) == [(last, last - 1)] and inbox.interruptions == 0
        client.ping()
        after = admin.status()
        assert after["notifications_missed"] - before["notifications_missed"] == last - 1
        assert after["counters"]["notifications_dropped"] == before["counters"]["notifications_dropped"]


@pytest.mark.parametrize("is_reset", [True, False], ids=["reset", "black hole"])
def test_a_durable_listener_gets_what_was_lost_in_transit(
    admin, proxy, options, owner, is_reset, monkeypatch
):
    monkeypatch.setattr(session, "SILENCE_S", 0.5)
    with Client(**options) as client, client.listen(owner, durable="d", timeout_s=WAIT_S_MAX) as inbox:
        admin.publish([{"to": owner, "n": 0}])
        assert take(inbox, 1) == [(0, 0)]
        proxy.black_hole()
        admin.publish([{"to": owner, "n": 1}])
        if is_reset:
            proxy.reset()
            time.sleep(0.5)  # ZeroMQ would have reconnected by now, and 2 would overtake 1
        admin.publish([{"to": owner, "n": 2}])
        assert take(inbox, 2) == [(1, 0), (2, 0)]


def test_async_listeners_are_restored_without_a_call(admin, proxy, options, owner):
    async def receive():
        received = asyncio.Queue()
        async with AsyncClient(**options) as client:
            await client.listen(owner, durable="d", on_notification=received.put_nowait)
            for n in range(3):
                with proxy.down():
                    admin.publish([{"to": owner, "n": n}])
                assert (await received.get()).event["n"] == n

    asyncio.run(asyncio.wait_for(receive(), WAIT_S_MAX))


def test_more_listeners_than_a_socket_queues_are_all_restored(admin, proxy, options, owner):
    received = []
    with Client(**options) as client:
        for name in [*(f"idle{number}" for number in range(1_200)), owner]:
            client.listen(name, on_notification=received.append)
        proxy.reset()

        def is_heard():
            admin.publish([{"to": owner, "n": 0}])
            client.receive(0.05)
            return bool(received)

        wait_until(is_heard, "the last listener is registered again")
        assert client._session.connection.reconnect_count > 0


def test_listener_for_unmatched_events_sees_an_interruption(admin, proxy, options):
    with Client(**options) as client, client.listen_unmatched() as inbox:
        with proxy.down():
            while admin.status()["unmatched_listeners"]:
                admin.publish([{"n": 0}])
        wait_until(
            lambda: not client.receive(0.05) and inbox.interruptions == 1, "the interruption is reported"
        )


def test_a_client_that_is_never_closed_is_collected(site):
    code = "import gc, sys, pubsub_cluster as p; p.Client(sys.argv[1], timeout_s=60).ping(); gc.collect()"
    subprocess.run([sys.executable, "-c", code, site[0].data_dir], check=True, timeout=WAIT_S_MAX)


def lose_the_reply(client, proxy):
    wait_until(client._session._transport.receive, "the reply has arrived")
    proxy.reset()


def test_a_batch_whose_reply_is_lost_is_answered_and_notifies_once(admin, proxy, options, owner):
    with Client(**options) as client, admin.listen(owner, timeout_s=WAIT_S_MAX) as inbox:
        pending = client.publish_soon([{"to": owner, "n": 0}])
        lose_the_reply(client, proxy)
        assert pending.result().match_count == 1
        client.publish([{"to": owner, "n": 1}])
        assert take(inbox, 2) == [(0, 0), (1, 0)]


def test_a_schema_extension_whose_reply_is_lost_does_not_conflict_with_itself():
    schema = Schema.from_json(
        {
            "attributes": [{"name": "n", "domain": "float"}],
            "types": [{"name": "t", "attributes": [{"name": "n"}]}],
        }
    )
    extension = {"action": "add_domain", "definition": {"name": "size", "domain": "integer"}}
    with (
        tcp_cluster(pin=False, schema=schema) as cluster,
        contextlib.closing(Proxy(cluster.config.listen)) as proxy,
        cluster.client() as admin,
        Client(
            proxy.endpoint, credentials=admin.account_add("app", roles=["operator"]), timeout_s=WAIT_S_MAX
        ) as client,
    ):
        request = run(client._session.send(Op.SCHEMA, extension))
        lose_the_reply(client, proxy)
        assert "size" in str(run(client._session.wait(request)).header["schema"])


def test_a_restart_is_reported_as_a_gap_of_unknown_size(tmp_data_dir, caplog):
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        client.subscribe("n >= 0", owner="ann", id="all")
        inbox = client.listen("ann", timeout_s=WAIT_S_MAX)
        cluster.stop()
        cluster.start()
        with pytest.raises(DuplicateIdError):  # sent after the restart, so it is no retry
            client.subscribe("n >= 0", owner="ann", id="all")
        client.publish([{"n": 1}])
        assert take(inbox, 1) == [(1, 0)] and inbox.interruptions == 1
        assert "may have missed an unknown number" in caplog.text


def test_an_http_stream_reports_a_gap_and_continues_when_the_coordinator_restarts(tmp_path):
    with (
        Cluster(pin=False, http="127.0.0.1:0") as cluster,
        cluster.client() as client,
        tenant_client(cluster, "default") as http,
        listening(http, owner="ann") as events,
    ):
        assert next(events).kind == "ready"
        client.subscribe("n >= 0", owner="ann")
        client.backup(tmp_path / "backup", full=False)
        client.restore(tmp_path / "backup")
        assert next(events) == ("gap", None, {"missed": None})
        client.publish([{"n": 1}])
        assert next(events).data["event"] == {"n": 1}


def test_a_receiver_that_the_cluster_has_lost_starts_again_at_its_first_notification(tmp_data_dir):
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        client.subscribe("n >= 0", owner="ann")
        inbox = client.listen("ann", durable="d", timeout_s=WAIT_S_MAX)
        client.publish([{"n": n} for n in range(3)])
        assert len(take(inbox, 3)) == 3
        cluster.stop()
        for path in *tmp_data_dir.glob("outbox*"), tmp_data_dir / "marks":
            path.unlink()
        cluster.start()
        wait_until(lambda: client.status()["durable_receivers"]["count"], "the receiver is created again")
        client.publish([{"n": n} for n in range(3, 7)])
        assert take(inbox, 1) == [(3, 0)] and inbox.interruptions == 1
