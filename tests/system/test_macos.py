"""The library, the clients and the cluster on macOS. On Linux, `make test-macos` imitates it."""

import json
import os
import random
import signal
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from pubsub_cluster import Cluster, LimitError, PubSubError, SharedIndex
from pubsub_cluster.protocol.paths import socket_path
from pubsub_cluster.shm.segments.owner import list_segments
from pubsub_cluster.system.platforms import IS_MACOS
from tests.external.servers import free_ports
from tests.support.clusters import WAIT_S_MAX, next_generation, wait_until
from tests.support.manual import DOCS, code_blocks
from tests.support.proxy import tcp_cluster
from tests.support.systems import IMITATION

pytestmark = [
    pytest.mark.skipif(not IS_MACOS, reason="needs macOS, or its imitation: make test-macos"),
    pytest.mark.cluster,
]
RUN_S_MAX = 300
IDLE_S = 3 * 86_400
ENGINE = """
import os, sys
from pubsub_cluster import Engine
os.chdir(sys.argv.pop(1))
engine = Engine()
engine.subscribe_many({"expr": f"a = {n}", "id": f"rule-{n}"} for n in range(2_000))
engine.rebuild()
engine.unsubscribe("rule-3")
engine.save("saved")
for one in (engine, Engine.load("saved")):
    assert one.match({"a": [2, 3]}) == ["rule-2"]
"""
CLIENTS = """
import asyncio, sys
from concurrent.futures import ThreadPoolExecutor
from pubsub_cluster import AsyncClient, Client

with Client(sys.argv[1], credentials=sys.argv[2], timeout_s=60) as client, ThreadPoolExecutor(4) as threads:
    client.subscribe("a > 1", id="x", owner="ann")
    with client.listen("ann", timeout_s=60) as inbox:
        list(threads.map(client.publish, [{"a": 2}] * 40))
        assert [list(next(inbox).ids) for _ in range(40)] == [["x"]] * 40

async def main():
    async with AsyncClient(sys.argv[1], credentials=sys.argv[2], timeout_s=60) as client:
        assert (await client.publish({"a": 2}, ids=True)).ids == ["x"]

if imitation := sys.modules.get("imitated_macos"):
    imitation.Kqueue.poll_count = 0
asyncio.run(main())
assert not imitation or imitation.Kqueue.poll_count, "a real kqueue would stay readable: the loop would spin"
"""
POLLING = """
import os
from pubsub_cluster.system.polling import READ_EVENT, Waker, becomes_readable, new_poller

poller, waker = new_poller(), Waker()
poller.register(waker.descriptor, READ_EVENT)
waker.set()
assert poller.poll(60, 1) == [(waker.descriptor, READ_EVENT)]
waker.clear()
assert not poller.poll(0, 1)
for _ in range(70_000):  # more than the pipe holds
    waker.set()

if not os.fork():
    os._exit(not poller.closed)
assert os.wait()[1] == 0 and not poller.closed

keyboard, terminal = (open(one, "r+b", 0) for one in os.openpty())
assert not becomes_readable(terminal, 0)
keyboard.write(b"{}\\n")
assert becomes_readable(terminal, 60)
"""
LATER = """
import os, time
time.time = lambda now=time.time: now() + {seconds} * os.path.exists({switch!r})
"""
OWNER = """
import sys, time
from pubsub_cluster import Cluster
cluster = Cluster(sys.argv[1], workers=1).start()
print(cluster.pids()["coordinator"], flush=True)
time.sleep(600)
"""


def python(*arguments, **options):
    line = [sys.executable, *map(str, arguments)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=RUN_S_MAX, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def command(*arguments, **options):
    return python("-m", "pubsub_cluster.cli", *arguments, **options)


def family(pid):
    return psutil.Process(pid).children(recursive=True)


def is_gone(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() == psutil.STATUS_ZOMBIE or not process.is_running()
    return True


def wait_until_gone(processes):
    assert processes
    wait_until(lambda: all(map(is_gone, processes)), "the processes end")


def segments_of(pid):
    return [name for name in list_segments() if f"-{pid}-" in name]


@pytest.fixture(autouse=True)
def weak_syncs(tmp_path):
    """In the imitation, fail after a sync that stops at the drive's cache, or if memory is left unlisted."""
    log, memory = (Path(IMITATION or tmp_path, name) for name in ("weak-syncs.txt", "shm"))
    log.write_text("")
    before = set(memory.glob("*"))
    yield log
    if "PYTEST_XDIST_WORKER" not in os.environ:  # other workers' tests use the same folder
        assert log.read_text() == "" and set(memory.glob("*")) <= before


@pytest.mark.skipif(not IMITATION, reason="only the imitation sees how a file is synced")
@pytest.mark.quick
def test_the_imitation_notices_weak_syncs(weak_syncs, tmp_path):
    code = "import os, sqlite3; __package__ = 'pubsub_cluster'; one = sqlite3.connect('a'); "
    code += "one.execute('CREATE TABLE t (a)'); one.execute('INSERT INTO t VALUES (1)'); one.commit(); "
    python("-c", code + "one.close(); os.fsync(os.open('a', os.O_RDONLY))", cwd=tmp_path)
    assert {"SQLite in __main__", "os.fsync in __main__"} <= set(weak_syncs.read_text().splitlines())
    weak_syncs.write_text("")


def test_waiting():
    python("-c", POLLING)


def test_engine_and_match(tmp_path):
    python("-c", ENGINE, tmp_path)
    (tmp_path / "rules.ndjson").write_text('{"id": "found", "expr": "a > 1"}\n')
    assert "found" in command("match", "--rules", tmp_path / "rules.ndjson", "-", input='{"a": 2}\n')


def test_clients_and_commands_reach_a_cluster_over_tcp():
    endpoint = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    with tcp_cluster(endpoint, workers=1) as cluster:
        python("-c", CLIENTS, endpoint, key := cluster.config.site_credentials)
        assert "ann" in command("list", "--endpoint", endpoint, "--credentials", key)


@pytest.mark.quick
def test_the_example_of_the_readme(tmp_path):
    assert "ann [450]" in python("-c", code_blocks((DOCS.parent / "README.md").read_text())[0], cwd=tmp_path)


def test_the_testing_guide(tmp_path):
    conftest, *tests = code_blocks((DOCS / "guides/testing.md").read_text())
    (tmp_path / "conftest.py").write_text(conftest)
    (tmp_path / "test_guide.py").write_text("\n\n".join(tests))
    assert "2 passed" in python("-m", "pytest", "-q", "-p", "no:cacheprovider", cwd=tmp_path)


def test_a_small_demo(tmp_path):
    sizes = "--flights", 5_000, "--alerts", 5_000
    result = json.loads(command("demo", "flights", "--no-spark", "--json", *sizes, cwd=tmp_path))
    assert (result["events"], result["subscriptions"], result["mismatches"]) == (5_000, 5_000, 0)
    assert result["verified_events"] >= 100


@pytest.mark.quick
def test_three_kills_under_load_lose_nothing_and_leave_nothing(tmp_data_dir):
    confirmed, received = [], []

    def publish(first):
        with suppress(PubSubError), cluster.client(timeout_s=10) as client:
            for n in range(first, first + 1_000_000):
                client.publish({"n": n})
                confirmed.append(n)

    def kill_under_load(first):
        pid, wanted_count = cluster.pids()["coordinator"], len(confirmed) + 100
        with ThreadPoolExecutor(1) as thread:
            publishing = thread.submit(publish, first)
            try:
                wait_until(lambda: len(confirmed) >= wanted_count, "events are confirmed")
                children = family(pid)
            finally:
                cluster.kill()
            wait_until_gone(children)
            publishing.result(WAIT_S_MAX)
        assert segments_of(pid)
        cluster.start()
        assert not segments_of(pid)

    with Cluster(tmp_data_dir, workers=1) as cluster:
        with cluster.client() as client:
            client.queue_put("mail")
            client.subscribe("n >= 0", owner="ann")
        for first in range(0, 3_000_000, 1_000_000):
            kill_under_load(first)
        pid = cluster.pids()["coordinator"]
        with cluster.client() as client:
            client.queue_consume(
                "mail", lambda _, items: received.extend(one.event["n"] for one in items), wait_s=0
            )
    assert set(confirmed) <= set(received) and received == sorted(set(received)) and not segments_of(pid)


def test_a_stopped_worker_ends_with_its_coordinator(tmp_data_dir):
    with Cluster(tmp_data_dir, workers=1) as cluster:
        children, worker = family(cluster.pids()["coordinator"]), psutil.Process(cluster.pids()["workers"][0])
        worker.suspend()
        try:
            wait_until(lambda: worker.status() == psutil.STATUS_STOPPED, "the worker stops")
            cluster.kill()
            wait_until_gone(children)
        finally:
            with suppress(psutil.NoSuchProcess):
                worker.kill()
        cluster.start()  # removes the segments


def test_a_killed_program_takes_its_cluster_along(tmp_data_dir):
    with subprocess.Popen([sys.executable, "-c", OWNER, tmp_data_dir], stdout=subprocess.PIPE) as program:
        try:
            pid, children = int(program.stdout.readline()), family(program.pid)
        finally:
            program.kill()
    wait_until_gone(children)
    assert not segments_of(pid)


@pytest.mark.parametrize("name", ["SIGKILL", "SIGSTOP"])
def test_a_killed_or_frozen_worker_is_replaced(name):
    with Cluster(workers=1) as cluster, cluster.client() as client:
        client.subscribe("a > 1", id="x")
        [worker] = cluster.pids()["workers"]
        os.kill(worker, signal.Signals[name])
        assert client.publish({"a": 2}, ids=True).ids == ["x"]
        wait_until(lambda: cluster.pids()["workers"] not in ([worker], [None]), "a new worker")


def test_a_slow_batch_ends_at_its_deadline_or_with_its_worker():
    slow = [{"t": "".join(random.Random(1).choices("abcdefghijklmnopqrstuvwxyz", k=1_000_000))}]
    with (
        Cluster(workers=1, batch_deadline_s=2.0, self_check_rows=0) as cluster,
        cluster.client(timeout_s=RUN_S_MAX) as client,
    ):
        client.subscribe('t MATCHES "[a-m][a-z]{1000}[a-z]{1000}[a-z]{1000}[0-9]"')
        with pytest.raises(LimitError, match="deadline"):
            client.publish(slow)
        [worker] = cluster.pids()["workers"]
        pending = client.publish_soon(slow)
        wait_until(lambda: family(worker), "the worker forks")
        [fork] = family(worker)
        wait_until(lambda: sum(fork.cpu_times()[:2]) > 0.2, "the fork is matching")
        cluster.kill()
        wait_until_gone([fork])
        cluster.start()
        with pytest.raises(LimitError, match="deadline"):  # it has been sent again
            pending.result()


def test_swap_resize_shared_index_and_backups(tmp_data_dir):
    with Cluster(tmp_data_dir / "data", workers=1) as cluster, cluster.client(timeout_s=RUN_S_MAX) as client:
        client.subscribe_many([{"expr": f"a > {n}", "id": f"rule-{n}", "owner": "ann"} for n in range(5_000)])
        next_generation(client)
        assert [len(one) for one in client.publish([{"a": 9_999}] * 300, ids=True)] == [
            5_000
        ] * 300  # in pages
        client.resize(2, 1, wait=True)
        with SharedIndex(cluster.data_dir) as index:
            assert index.match({"a": 1}) == ["rule-0"]
        client.backup(tmp_data_dir / "rules", full=False)
        for _ in range(2):  # the second replaces the first
            client.backup(tmp_data_dir / "full", full=True)
        client.unsubscribe("rule-0")
        client.restore(tmp_data_dir / "rules")
        assert client.publish({"a": 1}, ids=True).ids == ["rule-0"]
    with Cluster(tmp_data_dir / "full", workers=1) as cluster, cluster.client() as client:
        assert client.publish({"a": 1}, ids=True).ids == ["rule-0"]


def test_commands_with_http_and_a_socket_path_that_only_linux_allows(tmp_data_dir):
    folder, [port] = tmp_data_dir.resolve(), free_ports(1)
    data = "--data", folder / ("d" * (105 - len(f"{folder}//client.sock")))
    command("start", *data, "--workers", 1, "--detach", "--supervise", "--http", f"127.0.0.1:{port}")
    try:
        command("subscribe", *data, "a > 1")
        assert "/dev/shm" not in command("status", *data)
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=WAIT_S_MAX) as reply:
            assert reply.status == 200
    finally:
        command("stop", *data)


def test_doctor_says_what_a_mac_loses(tmp_data_dir):
    text = command("doctor", "--data", tmp_data_dir)
    assert "on darwin: workers are not pinned" in text and "serve on Linux" in text
    assert "10240 files may be open" in text and "/dev/shm" not in text and "/proc" not in text


def test_a_running_cluster_keeps_its_files_from_the_cleaner(tmp_data_dir, tmp_path, monkeypatch):
    switch, data = tmp_path / "later", tmp_data_dir / ("d" * 100)  # so long that the sockets lie elsewhere
    (tmp_path / "sitecustomize.py").write_text(LATER.format(seconds=IDLE_S, switch=str(switch)))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with Cluster(data, workers=1) as cluster, cluster.client() as client:
        client.subscribe("a > 1", id="x")
        listed = [Path("/tmp", name) for name in segments_of(cluster.pids()["coordinator"])]
        assert listed
        files = [*listed, *data.rglob("*"), *socket_path(data).parent.iterdir()]
        begin_s = time.time()

        def idle_files():
            return [one for one in files if one.exists() and one.stat().st_atime < begin_s - IDLE_S]

        for one in files:
            with suppress(FileNotFoundError):
                os.utime(one, (begin_s - IDLE_S - 60,) * 2)
        assert idle_files()
        switch.touch()
        wait_until(lambda: not idle_files(), "the cluster marks its files as used")
        os.kill(cluster.pids()["workers"][0], signal.SIGKILL)
        assert client.publish({"a": 2}, ids=True).ids == ["x"]
