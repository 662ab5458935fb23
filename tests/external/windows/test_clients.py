"""Clients, commands and fixtures on Windows, against the Linux clusters that `run.py` starts."""

import asyncio
import contextlib
import os
import re
import select
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from pubsub_cluster import AsyncClient, AuthenticationError, Client

ENDPOINT = os.environ.get("PUBSUB_CLUSTER_TESTS_ACCOUNT_ENDPOINT")
GUIDE = Path(__file__).parents[3] / "docs/guides/testing.md"
WAIT_S = 120
pytestmark = [pytest.mark.external, pytest.mark.skipif(not ENDPOINT, reason="needs make test-windows")]


@pytest.fixture
def client(monkeypatch):
    monkeypatch.setenv("PUBSUB_CLUSTER_ENDPOINT", ENDPOINT)
    monkeypatch.setenv("PUBSUB_CLUSTER_CREDENTIALS", os.environ["PUBSUB_CLUSTER_TESTS_ACCOUNT_FILE"])
    with Client(timeout_s=WAIT_S) as client:
        client.subscribe("a > 1", id="x", owner="ann")
        yield client
        client.unsubscribe_many([one.id for one in client.subscriptions()])
        for queue in client.queue_list():
            client.queue_delete(queue["name"])


@pytest.fixture
def relay():
    """The options of a client whose connections pass through here, and a function that cuts them."""
    peers, is_over = {}, threading.Event()
    host, port = ENDPOINT.removeprefix("tcp://").split(":")

    def forward():
        while not is_over.is_set():
            for one in select.select([server, *peers], (), (), 0.05)[0]:
                if one is server:
                    near, far = server.accept()[0], socket.create_connection((host, port), WAIT_S)
                    peers.update({near: far, far: near})
                elif one in peers:
                    with contextlib.suppress(OSError):
                        if data := one.recv(1 << 16):
                            peers[one].sendall(data)
                            continue
                    peers.pop(peers[one]).close()
                    peers.pop(one).close()

    def cut():
        list(peers)[-1].shutdown(socket.SHUT_WR)  # the cluster then closes its end
        deadline_s = time.monotonic() + WAIT_S
        while peers:
            assert time.monotonic() < deadline_s
            time.sleep(0.01)

    with socket.create_server((host, 0)) as server, ThreadPoolExecutor(1) as thread:
        forwarding = thread.submit(forward)
        endpoint = f"tcp://{host}:{server.getsockname()[1]}"
        account = os.environ["PUBSUB_CLUSTER_TESTS_ACCOUNT_FILE"]
        yield {"endpoint": endpoint, "credentials": account, "timeout_s": WAIT_S}, cut
        is_over.set()
        forwarding.result(WAIT_S)
    for one in peers:
        one.close()


def python(*arguments, text="", folder=None):
    line = [sys.executable, *arguments]
    done = subprocess.run(line, input=text.encode(), cwd=folder, capture_output=True, timeout=500)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.decode()


def test_a_client_without_the_account_is_refused():
    with pytest.raises(AuthenticationError), Client(ENDPOINT, timeout_s=WAIT_S) as client:
        client.status()


def test_threads_share_a_client(client):
    with client.listen("ann", timeout_s=WAIT_S) as inbox, ThreadPoolExecutor(4) as threads:
        list(threads.map(client.publish, [{"a": 2}] * 200))
        assert [list(next(inbox).ids) for _ in range(200)] == [["x"]] * 200


def test_sent_events_reach_a_consumer(client):
    client.queue_put("mail")
    for n in range(100):
        client.send({"a": n})
    client.flush()
    seen = []
    client.queue_consume("mail", lambda _, items: seen.extend(one.event["a"] for one in items), wait_s=0)
    assert seen == list(range(2, 100))


def test_an_async_client_answers_sends_consumes_and_rests(client):
    async def handle(_, items):
        seen.extend(one.event["a"] for one in items)

    async def main():
        async with AsyncClient(timeout_s=WAIT_S) as other:
            answers = await asyncio.gather(*(other.publish({"a": 2}, ids=True) for _ in range(200)))
            assert [one.ids for one in answers] == [["x"]] * 200
            await other.queue_put("mail")
            await other.send({"a": 7})
            await other.flush()
            await other.queue_consume("mail", handle, wait_s=0)
            begin_s = time.process_time()
            await asyncio.sleep(0.5)
            assert time.process_time() - begin_s < 0.2, "the event loop spins"

    seen = []
    asyncio.run(main())
    assert seen == [7]


def test_a_client_reconnects(client, relay):
    options, cut = relay
    with Client(**options) as other:
        for _ in range(3):
            assert [one.id for one in other.subscriptions()] == ["x"]
            cut()


def test_an_async_client_reconnects(client, relay):
    async def main():
        async with AsyncClient(**options) as other:
            for _ in range(3):
                assert [one.id async for one in other.subscriptions()] == ["x"]
                cut()

    options, cut = relay
    asyncio.run(main())


def test_commands_reach_the_cluster(client):
    command = "-m", "pubsub_cluster.cli"
    python(*command, "subscribe", "city = '東京'", "--id", "東", "--owner", "bob")
    assert "東" in python(*command, "publish", "-", text='{"city": "東京"}\r\n')
    assert "東京" in python(*command, "list")
    python(*command, "status")
    python(*command, "unsubscribe", "東")
    assert [one.id for one in client.subscriptions()] == ["x"]


def test_the_testing_guide_passes(tmp_path):
    conftest, *tests = re.findall(r"```python\n(.*?)```", GUIDE.read_text("utf-8"), re.DOTALL)
    (tmp_path / "conftest.py").write_text(conftest)
    (tmp_path / "test_guide.py").write_text("\n\n".join(tests), "utf-8")
    assert "2 passed" in python("-m", "pytest", "-q", folder=tmp_path)
