"""Times a row beside its baseline, and runs the programs and the cluster that rows need."""

import contextlib
import gc
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlsplit

import orjson

from pubsub_cluster import Cluster
from pubsub_cluster.papers.common.measuring.clock import (
    ACCOUNTING_WAIT_S,
    IDLE_SHARE,
    IDLE_WINDOW_S,
    Timed,
    Usage,
    spent_s,
    timed,
    tree_of,
    usage_of,
)
from pubsub_cluster.papers.common.measuring.runner import Results

PATIENCE_S = 900
Call = Callable[[], object]


def _usage_of_others() -> dict[int, Usage]:
    """Leave out this process's own time: reading the clocks takes longer than some baselines."""
    time.sleep(ACCOUNTING_WAIT_S)
    usage = usage_of(tree_of(pid := os.getpid()))
    return usage | {pid: usage[pid]._replace(own_s=0.0)}


def _measured(call: Call) -> Timed[object]:
    gc.collect()
    gc.freeze()  # the inputs are not the product's garbage
    try:
        before, took = _usage_of_others(), timed(call)
        return took._replace(cpu_s=took.cpu_s + spent_s(before, _usage_of_others()))
    finally:
        gc.unfreeze()


def cpu_s(call: Call) -> float:
    """Return the CPU time of a call in this process and its descendants."""
    return _measured(call).cpu_s


@dataclass
class Meter:
    """Collects the rows of one group whose names contain one of `texts`."""

    results: Results
    texts: list[str]
    scale: float
    seed: int

    def size(self, count: int) -> int:
        """Return a scaled size."""
        return max(int(count * self.scale), 100)

    def wants(self, *names: str) -> bool:
        """Return whether one of these rows is to be measured."""
        return any(text in name for text in self.texts for name in names)

    def row(self, name: str, count: int, ours: Call, baseline: Call | float, is_needed: bool = False) -> None:
        """Time a call that handles `count` items. If later rows need its effect, it runs in any case."""
        if self.wants(name):
            baseline_s = cpu_s(baseline) if callable(baseline) else baseline
            took = _measured(ours)
            unit, factor = ("s", 1.0) if count == 1 else ("us/item", 1e6 / count)
            self.results.add(name, unit, took.cpu_s * factor)
            self.results.add(f"{name}, wall", unit, took.wall_s * factor)
            self.results.add_ratio(f"{name} / baseline", [took.cpu_s], [baseline_s])
        elif is_needed:
            ours()


def run(*words: object, **variables: str) -> bytes:
    """Run a program that must succeed; return its output."""
    done = subprocess.run(list(map(str, words)), env=os.environ | variables, input=b"", capture_output=True)
    if done.returncode:
        raise SystemExit(f"{words} failed:\n{(done.stdout + done.stderr)[-2_000:].decode(errors='replace')}")
    return done.stdout


def python(*words: object, **variables: str) -> bytes:
    """Run a new interpreter."""
    return run(sys.executable, "-P", *words, **variables)


def command(*words: object, **variables: str) -> bytes:
    """Run ``pubsub-cluster``."""
    return python("-m", "pubsub_cluster.cli", *words, **variables)


class Service:
    """A running cluster with its entrances: a client, the commands and perhaps HTTP."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.client = cluster, cluster.client(timeout_s=PATIENCE_S)
        if gateway := self.client.status().get("http"):
            self.url, self.token = gateway["url"], self.client.temporary_token()["token"]
            self._connection = HTTPConnection(urlsplit(self.url).netloc, timeout=PATIENCE_S)
            self.http("GET", "/v1/whoami")
        self.settle()

    def command(self, *words: object) -> bytes:
        """Run a command on this cluster."""
        return command(*words, "--data", self.cluster.data_dir, "--timeout", PATIENCE_S)

    def http(self, method: str, path: str, body: object = None) -> Any:
        """Send a request that must succeed; return its JSON, or other content as bytes."""
        content = body if body is None or isinstance(body, bytes) else orjson.dumps(body)
        request = method, path, content, {"Authorization": f"Bearer {self.token}"}
        try:
            self._connection.request(*request)
            reply = self._connection.getresponse()
        except ConnectionError:  # it was idle for too long
            self._connection.close()
            self._connection.request(*request)
            reply = self._connection.getresponse()
        found = reply.read()
        assert reply.status < 300, found
        return orjson.loads(found) if "json" in reply.getheader("Content-Type", "") else found

    def settle(self, result: object = None) -> None:
        """Wait for the background work of the call that gave `result`, so that it counts for that call."""
        for _ in range(PATIENCE_S):
            before = _usage_of_others()
            time.sleep(IDLE_WINDOW_S)
            is_idle = spent_s(before, _usage_of_others()) < IDLE_SHARE * IDLE_WINDOW_S
            if is_idle and not self.client.status()["tuner"]["building"]:
                return


@contextlib.contextmanager
def serving(http: bool = False) -> Iterator[Service]:
    """Run a cluster of one worker."""
    address = "127.0.0.1:0" if http else None
    with (
        tempfile.TemporaryDirectory(dir=os.getcwd()) as data,
        Cluster(data, start_timeout_s=PATIENCE_S, http=address) as cluster,
        (service := Service(cluster)).client,
    ):
        yield service
