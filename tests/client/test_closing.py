"""A client that ends waits for its events, or says how many were not confirmed."""

import asyncio
import contextlib
import gc
import os
import subprocess
import sys
import warnings
from pathlib import Path

import pytest

from pubsub_cluster import CallerError, UnconfirmedEventWarning
from pubsub_cluster.base.errors import BusyError, LimitError
from pubsub_cluster.client import AsyncClient, Client, Pending
from pubsub_cluster.protocol.messages import Message, Op, error_frames
from tests.support.fake_cluster import SILENT, FakeCluster, Frames


class BusyAtFirst:
    """Accepts each batch at its second attempt, which only a client that waits will make."""

    def __init__(self) -> None:
        self.accepted_count = 0
        self._tried: set[str] = set()

    def __call__(self, _: FakeCluster, message: Message) -> Frames | None:
        if message.op != Op.PUBLISH:
            return None
        if message.request in self._tried:
            self.accepted_count += message.header["batch"]["event_count"]
            return None
        self._tried.add(message.request)
        return error_frames(message.request, BusyError("busy", retry_after_s=0.05))


def test_a_with_block_waits_for_publish_soon(cluster: FakeCluster, tmp_data_dir: Path) -> None:
    cluster.script = script = BusyAtFirst()
    with Client(tmp_data_dir, timeout_s=60.0) as client:
        sent = [client.publish_soon({"x": number}) for number in range(100)]
    assert script.accepted_count == 100 and all(len(one.result()) == 1 for one in sent)


@pytest.mark.parametrize("is_same_loop", [True, False])
def test_an_async_client_waits_for_publish_soon(
    cluster: FakeCluster, tmp_data_dir: Path, is_same_loop: bool
) -> None:
    cluster.script = script = BusyAtFirst()
    client = AsyncClient(tmp_data_dir, timeout_s=60.0)

    async def publish() -> None:
        for number in range(100):
            await client.publish_soon({"x": number})
        if is_same_loop:
            await client.close()

    asyncio.run(publish())
    asyncio.run(client.close())
    assert script.accepted_count == 100


def test_only_unreported_failures_are_counted(cluster: FakeCluster, client: Client) -> None:
    cluster.script = lambda _, m: error_frames(m.request, LimitError("no")) if m.op == Op.PUBLISH else None
    sent = [client.publish_soon([{"x": 1}] * count) for count in (1, 2, 4)]
    for pending in (sent[2], sent[0]):
        with pytest.raises(LimitError):
            pending.result()
    with pytest.raises(CallerError, match=r"^2 of"):
        client.close()


def test_a_block_that_fails_keeps_its_error_and_warns(cluster: FakeCluster, client: Client) -> None:
    cluster.script = lambda _, m: SILENT if m.op == Op.PUBLISH else None
    client.publish_soon({"x": 1})
    client._session.timeout_s = 0.05
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("error")
        with pytest.raises(KeyError), client:
            raise KeyError
    assert [one.category for one in shown] == [UnconfirmedEventWarning]


def test_closing_ends_although_a_callback_keeps_publishing(cluster: FakeCluster, client: Client) -> None:
    def again(_: Pending | None) -> None:
        if not client._session.closed:
            client.publish_soon({"x": 1}, on_answer=again)

    again(None)
    client._session.timeout_s = 0.1
    with contextlib.suppress(CallerError):  # the last one may be unanswered
        client.close()
    assert client._session.closed


def test_a_dropped_client_warns(cluster: FakeCluster, tmp_data_dir: Path) -> None:
    with pytest.warns(UnconfirmedEventWarning, match="^3 of"):
        Client(tmp_data_dir, timeout_s=60.0).publish_soon([{"x": 1}] * 3)
        gc.collect()


NEVER_CLOSED = """
import asyncio, atexit, multiprocessing, sys

atexit.register(lambda: publish())  # runs after the package's own handler
from pubsub_cluster import AsyncClient, Client

client, other = Client(sys.argv[1], timeout_s=60), AsyncClient(sys.argv[1], timeout_s=60)

def publish():
    for number in range(3):
        client.{call}(dict(x=number))

async def main():
    for number in range(3):
        await other.{call}(dict(x=number))

publish()
child = multiprocessing.get_context("fork").Process(target=publish)
child.start()
child.join()
asyncio.run(main())
"""


@pytest.mark.long
@pytest.mark.parametrize("call", ["publish_soon", "send"])
def test_the_interpreter_waits_at_exit(cluster: FakeCluster, tmp_data_dir: Path, call: str) -> None:
    cluster.script = script = BusyAtFirst()
    command = [sys.executable, "-c", NEVER_CLOSED.format(call=call), str(tmp_data_dir)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)
    assert script.accepted_count == 12, ended.stderr
    assert "not confirmed" not in ended.stderr and "Traceback" not in ended.stderr


TASKS = """
import os
from pubsub_cluster import Client

client = Client(os.environ["DATA"], timeout_s=60)

def work(call):
    for number in range(3):
        getattr(client, call)(dict(x=number))
"""
FORK_SERVER = """
import multiprocessing, tasks

for call in "send", "publish_soon":
    child = multiprocessing.get_context("forkserver").Process(target=tasks.work, args=[call])
    child.start()
    child.join()
"""


LATE_THREAD = """
import multiprocessing, sys, threading, time
from pubsub_cluster import Client

def work():
    while threading.main_thread().is_alive():
        time.sleep(0.01)
    time.sleep(0.1)
    client = Client(sys.argv[1], timeout_s=60)
    for number in range(3):
        client.send(dict(x=number))

child = multiprocessing.get_context("fork").Process(target=lambda: threading.Thread(target=work).start())
child.start()
child.join()
"""


@pytest.mark.long
def test_a_thread_that_outlives_a_childs_target_loses_no_event(cluster, tmp_data_dir):
    cluster.script = script = BusyAtFirst()
    subprocess.run([sys.executable, "-c", LATE_THREAD, str(tmp_data_dir)], timeout=120, check=True)
    assert script.accepted_count == 3


@pytest.mark.long
def test_a_child_of_a_fork_server_waits_at_exit(cluster: FakeCluster, tmp_data_dir: Path, tmp_path) -> None:
    """It makes the client while it imports the task's module, before it knows that it is a child."""
    cluster.script = script = BusyAtFirst()
    (tmp_path / "tasks.py").write_text(TASKS)
    command = [sys.executable, "-c", f"import sys; sys.path.append({str(tmp_path)!r}){FORK_SERVER}"]
    variables = os.environ | {"DATA": str(tmp_data_dir)}
    ended = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=120, check=True)
    assert script.accepted_count == 6, ended.stderr
