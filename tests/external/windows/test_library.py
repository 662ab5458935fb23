"""What works on Windows without a cluster, and what the rest says.

This folder is no package and imports nothing from `tests`, so that it can test an installed wheel.
"""

import asyncio
import os
import re
import subprocess
import sys
import threading
import time

import pytest
from click.testing import CliRunner

import pubsub_cluster
from pubsub_cluster import AsyncClient, Client, Cluster, Engine, SharedIndex, StartError, pipeline, search
from pubsub_cluster.cli.main import COMMANDS, cli
from pubsub_cluster.system.polling import READ_EVENT, Waker, add_reader, new_poller

pytestmark = [pytest.mark.external, pytest.mark.skipif(sys.platform != "win32", reason="needs Windows")]
ADVICE = r"WSL\s2.*Compose"
WAIT_S = 60


@pytest.fixture(autouse=True)
def alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in "ENDPOINT", "CREDENTIALS", "TEST_ENDPOINT":
        monkeypatch.delenv(f"PUBSUB_CLUSTER_{name}", raising=False)


def python(*arguments, text=""):
    line = [sys.executable, *arguments]
    return subprocess.run(line, input=text.encode(), capture_output=True, timeout=500)


def test_every_exported_name_imports():
    assert all(getattr(pubsub_cluster, name) for name in pubsub_cluster.__all__)


def test_an_engine_matches_saves_and_loads():
    engine = Engine()
    engine.subscribe_many({"expr": f"a = {n} AND b < {2**40 + n}", "id": f"rule-{n}"} for n in range(5_000))
    engine.subscribe(search("bikes", stemmed="english"), id="words")
    engine.subscribe("name LIKE 'Zürich*'", id="like")
    engine.rebuild()
    engine.unsubscribe("rule-3")
    engine.save("saved")  # its columns have every byte that a file in text mode would change
    loaded = Engine.load("saved")
    loaded.save("saved")  # Windows cannot replace a file that is open or mapped
    for one in engine, loaded, Engine.load("saved"):
        assert one.match({"a": [2, 3], "b": 2**40}) == ["rule-2"]
        assert sorted(one.match({"title": "a bike", "name": "Zürich HB"})) == ["like", "words"]
    events = [{"a": n, "b": 2**40 + 2_500} for n in range(5_000)]
    assert loaded.publish(events, ids=True).ids == [f"rule-{n}" for n in range(2_501, 5_000)]
    assert os.listdir() == ["saved"]


@pytest.mark.parametrize(("source", "count"), [("events.csv", 1), ("-", 3)])
def test_match_reads_a_file_or_a_pipe(tmp_path, source, count):
    (tmp_path / "rules.ndjson").write_text('{"id": "東", "expr": "city = \'東京\'"}\n', "utf-8")
    (tmp_path / "events.csv").write_text("city,n\n東京,1\nRome,2\n", "utf-8")
    arguments = "-m", "pubsub_cluster.cli", "match", "--rules", "rules.ndjson", source
    done = python(*arguments, text='{"city": "東京"}\r\n' * 3)
    assert done.returncode == 0, done.stderr
    assert f"{count}  東".encode() in done.stdout


def test_every_command_has_its_help():
    for line in [], *([name] for name in COMMANDS):
        assert "Usage:" in CliRunner().invoke(cli, [*line, "--help"], catch_exceptions=False).output


@pytest.mark.parametrize("make", [Cluster, Client, AsyncClient, lambda: Client("data"), SharedIndex])
def test_what_needs_a_local_cluster_is_refused(make):
    with pytest.raises(StartError, match=ADVICE):
        make()
    assert not os.listdir()


@pytest.mark.parametrize("name", pipeline.__all__)
def test_spark_is_refused(name):
    with pytest.raises(StartError, match=ADVICE):
        exec(f"from pubsub_cluster.pipeline import {name}")


@pytest.mark.parametrize(
    "line",
    [
        "doctor",
        "start --data data",
        "start --detach",
        "stop",
        "status",
        "login",
        "demo flights",
        "list",
        "subscribe a=1",
        "publish {}",
        "listen ann",
        "queue list",
        "account list",
        "account add ann --role operator --data data",
        "backup saved",
        "restore rules.ndjson --yes --data data",
        "reproduce",
        "bench W0",
        "scrub",
        "verify",
        "pipeline build rules.ndjson --output layout",
    ],
)
def test_a_command_that_needs_a_local_cluster_is_refused(tmp_path, line):
    (tmp_path / "rules.ndjson").touch()
    result = CliRunner().invoke(cli, line.split(), catch_exceptions=False)
    assert result.exit_code and re.search(ADVICE, result.output, re.DOTALL), result.output
    assert os.listdir() == ["rules.ndjson"]


def test_the_fixtures_ask_for_their_variable(tmp_path):
    (tmp_path / "test_it.py").write_text("def test_it(pubsub_client): ...")
    output = python("-m", "pytest", "-p", "pubsub_cluster.testing").stdout.decode(errors="replace")
    assert re.search(f"PUBSUB_CLUSTER_TEST_ENDPOINT.*{ADVICE}", output, re.DOTALL), output
    assert "require_cluster_support" not in output, "a traceback"


def test_a_stopped_event_loop_gets_one_call_and_no_thread_is_left(monkeypatch):
    monkeypatch.setattr("pubsub_cluster.system.polling._WATCH_S", 0.02)
    poller, waker, loop, calls = new_poller(), Waker(), asyncio.new_event_loop(), []
    before = set(threading.enumerate())
    remove = add_reader(loop, poller, lambda: (calls.append(waker.clear()), loop.stop()))
    (thread,) = set(threading.enumerate()) - before
    poller.register(waker.descriptor, READ_EVENT)  # during the thread's wait
    waker.set()
    time.sleep(0.5)
    loop.call_later(WAIT_S, loop.stop)
    loop.run_forever()
    remove()
    thread.join(WAIT_S)
    for one in poller, waker, loop:
        one.close()
    assert len(calls) == 1 and not thread.is_alive()
