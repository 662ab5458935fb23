"""Multicast records in a live cluster: every delivery method gives the same notifications, once each."""

import asyncio
import itertools
import multiprocessing
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from multiprocessing.connection import Connection
from pathlib import Path

import psutil
import pytest

from pubsub_cluster import AsyncClient, Client, Cluster
from pubsub_cluster.client import Listener, Notification
from pubsub_cluster.coordinator.listeners.multicast.broadcast import (
    MESSAGE_SIZE_BYTES_MAX,
    QUEUED_MESSAGES_MAX,
)
from pubsub_cluster.coordinator.transport.send_backlog import PEER_SIZE_BYTES_MAX

OWNERS = 12
FEW = 6
"""Of whom a record pays all the same."""
TIMEOUT_S = 120.0
HELD_FOR_RECORDS_BYTES = QUEUED_MESSAGES_MAX * MESSAGE_SIZE_BYTES_MAX


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(pin=False) as running, running.client() as client:
        made = client.subscribe_many(
            [{"expr": f"x >= {owner}", "owner": f"o{owner}", "id": f"s{owner}"} for owner in range(OWNERS)]
        )
        assert all(not isinstance(one, Exception) for one in made)
        prefer_records(client)
        yield running


def prefer_records(client: Client) -> None:
    """By default, one connection that listens for all these owners would get pushes."""
    client.tune_set("multicast_threshold", 0.9)


def wait_until(condition: Callable[[], bool], listener: Listener) -> None:
    """Poll an idle listener until a condition holds."""
    end_s = time.monotonic() + TIMEOUT_S
    listener.timeout_s = 0.05
    while not condition():
        assert time.monotonic() < end_s
        assert next(listener, None) is None
    listener.timeout_s = TIMEOUT_S


def joined(cluster: Cluster, count: int) -> Callable[[], bool]:
    """Return whether the given number of owners receive records."""

    def all_have() -> bool:
        with cluster.client() as other:
            return int(other.status()["multicast"]["joined"]) == count

    return all_have


def take(listener: Listener, count: int) -> list[Notification]:
    return [next(listener) for _ in range(count)]


@pytest.mark.parametrize("way", ["auto", "pubsub", "unicast"])
def test_all_delivery_methods_give_the_same_notifications(cluster: Cluster, way: str) -> None:
    with (
        Client(cluster.data_dir, notified_by=way) as subscriber,
        cluster.client(publisher=f"press {way}") as publisher,
    ):
        listeners = [subscriber.listen(f"o{owner}", timeout_s=TIMEOUT_S) for owner in range(OWNERS)]
        before = publisher.status()["multicast"]["records"]
        if way != "unicast":
            wait_until(joined(cluster, OWNERS), listeners[0])
        for batch in range(3):
            publisher.publish([{"x": OWNERS, "name": "grüße"}, {"x": 0.5}, {"x": -1}], batch_id=f"b{batch}")
        for owner, listener in enumerate(listeners):
            events = [0, 1] if owner == 0 else [0]
            received = take(listener, 3 * len(events))
            assert [(one.batch_id, one.event_index) for one in received] == [
                (f"b{batch}", event) for batch in range(3) for event in events
            ]
            assert {one.ids for one in received} == {(f"s{owner}",)} and {one.owner for one in received} == {
                f"o{owner}"
            }
            assert (
                received[0].event == {"x": OWNERS, "name": "grüße"}
                and received[0].publisher == f"press {way}"
            )
            assert [one.sequence for one in received] == list(
                range(received[0].sequence, received[0].sequence + len(received))
            )
            assert not any(one.dropped for one in received) and listener.queued_count == 0
            assert listener.ordering.repeated_count == 0
        records = publisher.status()["multicast"]["records"] - before
        assert records == (0 if way == "unicast" else 3)


@pytest.mark.parametrize("way", ["auto", "pubsub"])
def test_async_listener_receives_records(cluster: Cluster, way: str) -> None:
    async def receive() -> None:
        async with AsyncClient(cluster.data_dir, notified_by=way) as subscriber:
            received: list[Notification] = []
            listeners = [
                await subscriber.listen(f"o{owner}", on_notification=received.append)
                for owner in range(OWNERS)
            ]
            while (await subscriber.status())["multicast"]["joined"] < OWNERS:
                await asyncio.sleep(0.02)
            before = (await subscriber.status())["multicast"]["records"]
            for batch in range(3):
                await subscriber.publish([{"x": OWNERS}], batch_id=f"{way} {batch}")
            while len(received) < 3 * OWNERS:
                await asyncio.sleep(0.02)
            assert (await subscriber.status())["multicast"]["records"] - before == 3
            assert {(one.owner, one.batch_id) for one in received} == {
                (f"o{owner}", f"{way} {batch}") for owner in range(OWNERS) for batch in range(3)
            }
            for listener in listeners:
                assert listener.ordering.repeated_count == 0
                await listener.close()

    asyncio.run(asyncio.wait_for(receive(), TIMEOUT_S))


def test_late_joiners_and_unicast_listeners_get_everything_once(cluster: Cluster) -> None:
    with (
        Client(cluster.data_dir) as subscriber,
        Client(cluster.data_dir, notified_by="unicast") as plain,
        cluster.client(publisher="late") as publisher,
    ):
        first = [subscriber.listen(f"o{owner}", timeout_s=TIMEOUT_S) for owner in range(OWNERS - 1)]
        other = plain.listen("o3", timeout_s=TIMEOUT_S)
        wait_until(joined(cluster, OWNERS - 1), first[0])
        late = subscriber.listen(f"o{OWNERS - 1}", timeout_s=TIMEOUT_S)
        sent = 0
        end_s = time.monotonic() + TIMEOUT_S
        while not joined(cluster, OWNERS)():
            publisher.publish([{"x": OWNERS}], batch_id=str(sent))
            subscriber.ping()
            sent += 1
            assert time.monotonic() < end_s
        publisher.publish([{"x": OWNERS}], batch_id=str(sent))
        for listener in (*first, late, other):
            received = take(listener, sent + 1)
            assert [one.batch_id for one in received] == [str(batch) for batch in range(sent + 1)]
            assert not any(one.dropped for one in received) and listener.ordering.repeated_count == 0


@pytest.mark.long
def test_listeners_survive_a_restart(tmp_data_dir: Path) -> None:
    with Client(tmp_data_dir) as subscriber:
        with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as publisher:
            for owner in range(FEW):
                publisher.subscribe("x > 0", owner=f"o{owner}", id=f"s{owner}")
            listeners = [subscriber.listen(f"o{owner}", timeout_s=TIMEOUT_S) for owner in range(FEW)]
            wait_until(joined(cluster, FEW), listeners[0])
            publisher.publish([{"x": 1}], batch_id="first")
            assert [take(one, 1)[0].batch_id for one in listeners] == ["first"] * FEW
        with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as publisher:
            prefer_records(publisher)
            wait_until(joined(cluster, FEW), listeners[0])
            publisher.publish([{"x": 1}], batch_id="second")
            assert [take(one, 1)[0].batch_id for one in listeners] == ["second"] * FEW
            assert publisher.status()["multicast"]["records"] == 1


def listen_and_count(data_dir: str, way: str, owner: str, pipe: Connection) -> None:
    """Report the numbers of received and lost notifications, and which of the final events arrived."""
    received = lost = last = 0
    with Client(data_dir, notified_by=way) as subscriber, subscriber.listen(owner) as listener:
        pipe.send("ready")
        for notification in listener:
            received, lost = received + 1, lost + notification.dropped
            last = notification.event.get("last", 0)
            if last:
                break
        pipe.send((received, lost, last))


@pytest.mark.slow
def test_stopped_readers_use_bounded_memory_and_do_not_affect_others(tmp_data_dir: Path) -> None:
    """More is published than the limits can buffer for both readers, as records and as pushes."""
    events, text = 2_000, "x" * 200_000
    context = multiprocessing.get_context("spawn")
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as publisher:
        publisher.tune_set("multicast_threshold", 0.01)
        ways = {"awake": "auto", "by records": "pubsub", "by pushes": "unicast"}
        pipes, processes = {}, {}
        for owner, way in ways.items():
            publisher.subscribe("x = 1", owner=owner)
            pipes[owner], there = context.Pipe()
            arguments = (str(tmp_data_dir), way, owner, there)
            processes[owner] = context.Process(target=listen_and_count, args=arguments)
            processes[owner].start()
            assert pipes[owner].poll(TIMEOUT_S) and pipes[owner].recv() == "ready"
        try:
            while publisher.status()["multicast"]["joined"] < 2:
                time.sleep(0.01)
            coordinator = psutil.Process(int(publisher.status()["pid"]))
            for owner in ("by records", "by pushes"):
                psutil.Process(processes[owner].pid).suspend()
            before_bytes = coordinator.memory_full_info().uss
            for _ in range(events):
                publisher.publish([{"x": 1, "text": text}], answer="none")
            grown_bytes = coordinator.memory_full_info().uss - before_bytes
            assert (
                grown_bytes < HELD_FOR_RECORDS_BYTES + PEER_SIZE_BYTES_MAX + (64 << 20) < events * len(text)
            )
            for owner in ("by records", "by pushes"):
                psutil.Process(processes[owner].pid).resume()
            for last in itertools.count(1):  # until there is room for one of them
                publisher.publish([{"x": 1, "last": last}])
                if all([pipe.poll(0.1) for pipe in pipes.values()]):
                    break
                assert last < 600
            for owner, pipe in pipes.items():
                received, lost, last = pipe.recv()
                assert received + lost == events + last and (lost > 0) == (owner != "awake")
        finally:
            for process in processes.values():
                with suppress(psutil.Error):
                    psutil.Process(process.pid).resume()
                process.terminate()
                process.join(TIMEOUT_S)
