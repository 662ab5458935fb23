"""Closing a durable listener acknowledges only what has been handled."""

import asyncio
import itertools
import threading

import pytest

from pubsub_cluster import AsyncClient, Cluster
from tests.support.clusters import WAIT_S_MAX

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as cluster, cluster.client() as client:
        client.subscribe("n >= 0", owner="ann")
        yield cluster


@pytest.fixture
def client(cluster):
    """A client whose receiver `mailer` has the events 0 to 3 waiting."""
    with cluster.client() as client:
        client.listen("ann", durable="mailer").close()
        client.publish([{"n": n} for n in range(4)])
        yield client
        client.forget("ann", "mailer")


def first_redelivered(client):
    with client.listen("ann", durable="mailer", timeout_s=WAIT_S_MAX) as inbox:
        return next(inbox).event["n"]


@pytest.mark.parametrize("has_callback", [True, False], ids=["callback", "iterating task"])
def test_a_notification_that_a_task_is_handling_is_redelivered(cluster, client, has_callback):
    async def serve():
        reached = asyncio.Event()

        async def handle(note):
            if note.event["n"] == 2:
                reached.set()
                await asyncio.Event().wait()

        async def iterate(inbox):
            while True:
                await handle(await asyncio.wait_for(anext(inbox), WAIT_S_MAX))

        async with AsyncClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as other:
            callback = handle if has_callback else None
            async with await other.listen("ann", durable="mailer", on_notification=callback) as inbox:
                task = inbox.task or asyncio.create_task(iterate(inbox))
                await reached.wait()
            task.cancel()

    asyncio.run(serve())
    assert first_redelivered(client) == 2


def test_closing_acknowledges_what_the_same_task_has_taken(cluster, client):
    async def take_one():
        async with (
            AsyncClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as other,
            await other.listen("ann", durable="mailer") as inbox,
        ):
            await anext(inbox)

    asyncio.run(take_one())
    assert first_redelivered(client) == 1


def test_a_notification_that_another_thread_has_taken_is_redelivered(client):
    inbox = client.listen("ann", durable="mailer")
    assert [note.event["n"] for note in itertools.islice(inbox, 2)] == [0, 1]
    closer = threading.Thread(target=inbox.close)
    closer.start()
    closer.join()
    assert first_redelivered(client) == 1


def test_closing_after_a_callback_has_raised_does_not_acknowledge(client):
    failing, received = [], []

    def handle(note):
        if failing:
            raise ValueError("the mail server is down")
        received.append(note)

    inbox = client.listen("ann", durable="mailer", on_notification=handle)
    while len(received) < 4:
        client.receive(1.0)
    failing.append(True)
    with pytest.raises(ValueError, match="mail server"):
        client.publish([{"n": 4}])
        client.receive(WAIT_S_MAX)
    inbox.close()
    assert first_redelivered(client) == 4


def test_a_callback_that_closes_its_listener_acknowledges_by_returning(client):
    listeners = []

    def handle(note):
        if note.event["n"] == 4:
            listeners[0].close()

    listeners.append(client.listen("ann", durable="mailer", on_notification=handle))
    client.publish([{"n": 4}, {"n": 5}])
    while not listeners[0].closed:
        client.receive(1.0)
    assert first_redelivered(client) == 5
