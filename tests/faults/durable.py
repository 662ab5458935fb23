"""Kill a cluster's coordinator and its durable receivers; nothing may be lost: ``make durable-faults``.

    python tests/faults/durable.py --kills 50,50            (coordinators, receivers)
    python tests/faults/durable.py --kills 50,50 --record

Publishers run throughout. Each receiver is a process that logs a notification before it requests the next;
it is killed and restarted under the same name. In the end, every event of an answered batch must be in the
log of every receiver whose owner it matches. Prints one line
of counts; exits with status 1 and the reason if a guarantee was violated.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import orjson
from outcome import Outcome
from receipts_model import Key, Line, judge

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import PubSubError, ReplyTimeoutError, StartError
from pubsub_cluster.benchmarks import record
from pubsub_cluster.client import session
from pubsub_cluster.system.fault_points import VARIABLE

PATIENCE_S = 60.0
SILENCE_S = 0.5  # before a client probes the cluster; short, so more restarts fit into a run
SUBSCRIPTIONS = {"ann": "value < 60", "bob": "value >= 40"}
OWNS = {"ann": lambda value: value < 60, "bob": lambda value: value >= 40}
RECEIVERS = (("ann", "one"), ("ann", "two"), ("bob", "one"))
POINTS = (
    *("outbox.write", "outbox.report", "client.send", "client.message"),
    *("store.write", "slab.write", "page.read", "child.message"),
)
STARTS_KILLED = 0.2  # the share of coordinator starts
START_POINTS = ("lock.take", "segment.create", "store.replay", "child.spawn", "child.message")
STARTS_MAX = 20
POINT_WAIT_S = 2.0


def receive(data_dir: str, owner: str, name: str, path: str) -> None:
    """Run a receiver: log each notification, then request the next."""
    session.SILENCE_S = SILENCE_S
    process = str(os.getpid())
    with open(path, "ab", buffering=0) as journal, Client(data_dir, timeout_s=PATIENCE_S) as client:
        wait_for_cluster(client)
        for result in client.listen(owner, durable=name, window=64, on_silence=lambda: None):
            key = result.publisher, result.batch_id, result.event_index
            line = [process, result.sequence, key, result.event["value"], result.dropped]
            journal.write(orjson.dumps(line) + b"\n")


def wait_for_cluster(client: Client) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            client.hello()
            return
        except ReplyTimeoutError:  # no socket file during a start
            if time.monotonic() > deadline_s:
                raise
            time.sleep(0.05)


class Receivers:
    """The receiver processes."""

    def __init__(self, data_dir: Path, base: Path, pairs: Sequence[tuple[str, str]]) -> None:
        self._data_dir = data_dir
        self.paths = {pair: base / f"{pair[0]}-{pair[1]}.journal" for pair in pairs}
        self._processes: dict[tuple[str, str], subprocess.Popen[bytes]] = {}

    def start(self, pair: tuple[str, str]) -> None:
        """Start one."""
        arguments = ["--receive", str(self._data_dir), *pair, str(self.paths[pair])]
        environment = {name: value for name, value in os.environ.items() if name != VARIABLE}
        self._processes[pair] = subprocess.Popen([sys.executable, __file__, *arguments], env=environment)

    def kill(self, pair: tuple[str, str]) -> None:
        """Kill one and start another in its place."""
        process = self._processes.pop(pair)
        assert process.poll() is None, f"the receiver {pair} ended by itself"
        process.kill()
        process.wait()
        self.start(pair)

    def stop(self) -> list[str]:
        """Stop all; return those that had exited by themselves."""
        ended = [
            f"the receiver {pair} ended by itself" for pair, one in self._processes.items() if one.poll()
        ]
        for process in self._processes.values():
            process.send_signal(signal.SIGKILL)
            process.wait()
        self._processes.clear()
        return ended

    def lines(self, pair: tuple[str, str]) -> list[Line]:
        """Return a receiver's log."""
        if not self.paths[pair].exists():
            return []
        found = []
        for text in self.paths[pair].read_bytes().split(b"\n")[:-1]:  # a kill may cut the last one
            process, sequence, key, value, dropped = orjson.loads(text)
            found.append(Line(process, sequence, Key(*key), value, dropped))
        return found


class Publisher(threading.Thread):
    """Publishes throughout the run and records which batches were answered."""

    PAUSE_S_MAX = 0.01

    def __init__(self, data_dir: Path, number: int, seed: int, outcome: Outcome) -> None:
        super().__init__(daemon=True)
        self._data_dir, self._name, self._outcome = data_dir, f"publisher{number}", outcome
        self._draw = random.Random(f"{number}-{seed}")
        self.sent: dict[Key, int] = {}
        self.waits: list[tuple[float, float]] = []
        self.answered: set[Key] = set()
        self.stopping = threading.Event()

    def run(self) -> None:
        """Publish until stopped."""
        try:
            with Client(self._data_dir, timeout_s=PATIENCE_S, publisher=self._name) as client:
                wait_for_cluster(client)
                number = 0
                while not self.stopping.is_set():
                    number += 1
                    begin_s = time.monotonic()
                    self._publish(client, f"b{number}")
                    self.waits.append((begin_s, time.monotonic()))
                    self.stopping.wait(self.PAUSE_S_MAX * self._draw.random())
        except Exception as error:
            self._outcome.violations.append(f"{self._name} ended: {type(error).__name__}: {error}")

    def _publish(self, client: Client, batch_id: str) -> None:
        values = [self._draw.randrange(100) for _ in range(self._draw.choice((1, 2, 20)))]
        keys = {Key(self._name, batch_id, idx): value for idx, value in enumerate(values)}
        self.sent.update(keys)
        try:
            client.publish([{"value": value} for value in values], answer="none", batch_id=batch_id)
        except PubSubError as error:
            self._outcome.violations.append(f"batch {batch_id} of {self._name} was not answered: {error}")
            return
        self.answered.update(keys)
        self._outcome.counts["batches answered"] += 1


class Killer:
    """Kills the coordinator, at a fault point or at random, and restarts it."""

    def __init__(
        self, cluster: Cluster, points: Path, draw: random.Random, outcome: Outcome, starts_killed: float
    ) -> None:
        self._cluster, self._points, self._draw, self._outcome = cluster, points, draw, outcome
        self._starts_killed = starts_killed

    def kill(self, name: str | None = None) -> None:
        """Kill the coordinator, half of the time at a fault point, and restart it until it serves."""
        point = None
        if name is not None or self._draw.random() < 0.5:
            point = (
                self._points / f"{self._draw.choice(('before', 'after'))}.{name or self._draw.choice(POINTS)}"
            )
            point.touch()
            deadline_s = time.monotonic() + POINT_WAIT_S
            while point.exists() and time.monotonic() < deadline_s:
                time.sleep(0.002)
        self._count(point)
        begin_s = time.monotonic()
        for _ in range(STARTS_MAX):
            if self._start():
                self._outcome.restart_s.append(time.monotonic() - begin_s)
                return
        raise AssertionError("the coordinator was never ready")

    def _start(self) -> bool:
        self._cluster.kill()
        point = self._points / f"before.{self._draw.choice(START_POINTS)}"
        if self._draw.random() < self._starts_killed:
            point.touch()
        try:
            self._cluster.start()
        except StartError:
            if not self._taken(point):
                raise
        else:
            if not self._taken(point):
                return True
        self._outcome.kills["coordinator"] += 1
        self._outcome.named[point.name] += 1
        return False

    def _count(self, point: Path | None) -> None:
        self._outcome.kills["coordinator"] += 1
        if point is not None and self._taken(point):
            self._outcome.named[point.name] += 1

    def _taken(self, point: Path) -> bool:
        """Disarm a fault point; return whether a process had reached it."""
        point.unlink(missing_ok=True)
        taken = list(self._points.glob(f"{point.name}.*"))
        for path in taken:
            path.unlink()
        return bool(taken)


def run(
    seed: int,
    coordinators: int,
    receivers: int,
    publishers: int = 2,
    pairs: Sequence[tuple[str, str]] = RECEIVERS,
    first_point: str | None = None,
    starts_killed: float = STARTS_KILLED,
) -> Outcome:
    """Run a cluster, kill the given numbers of coordinators and receivers, and check the logs.

    Parameters
    ----------
    pairs : sequence of (str, str)
        Owners and names of the receivers.
    first_point : str, optional
        Where the first coordinator is killed.
    starts_killed : float
        The share of the coordinator's starts that are killed too.
    """
    outcome = Outcome("durable", seed, ("coordinator", "receiver"))
    draw, begin_s = random.Random(seed), time.monotonic()
    base = Path(tempfile.mkdtemp(prefix="psc-", dir="/tmp"))
    (points := base / "points").mkdir()
    before = os.environ.get(VARIABLE), session.SILENCE_S
    os.environ[VARIABLE], session.SILENCE_S = str(points), SILENCE_S
    cluster = Cluster(base / "data", start_timeout_s=300.0)
    processes = Receivers(base / "data", base, pairs)
    threads: list[Publisher] = []
    try:
        cluster.start()
        _prepare(cluster, pairs)
        for pair in pairs:
            processes.start(pair)
        threads = [Publisher(base / "data", number, seed, outcome) for number in range(publishers)]
        for thread in threads:
            thread.start()
        killer = Killer(cluster, points, draw, outcome, starts_killed)
        _kill(killer, processes, threads, draw, outcome, (coordinators, receivers), first_point)
        _settle(cluster, threads, outcome)
        outcome.violations += processes.stop()
        _judge(processes, threads, outcome)
    except Exception as error:
        outcome.violations.append(f"the run ended early: {type(error).__name__}: {error}")
    finally:
        for thread in threads:
            thread.stopping.set()
        processes.stop()
        cluster.stop()
        os.environ.pop(VARIABLE)
        if before[0] is not None:
            os.environ[VARIABLE] = before[0]
        session.SILENCE_S = before[1]
    outcome.seconds = time.monotonic() - begin_s
    if outcome.violations:
        sys.stderr.write(f"the data directory is kept: {base}\n")
    else:
        shutil.rmtree(base, ignore_errors=True)
    return outcome


def _prepare(cluster: Cluster, pairs: Sequence[tuple[str, str]]) -> None:
    """Subscribe and create the receivers, so that later notifications are stored for them."""
    with cluster.client(timeout_s=PATIENCE_S) as client:
        for owner, expression in SUBSCRIPTIONS.items():
            client.subscribe(expression, owner=owner)
        for owner, name in pairs:
            client.listen(owner, durable=name).close()


def _kill(
    killer: Killer,
    processes: Receivers,
    threads: list[Publisher],
    draw: random.Random,
    outcome: Outcome,
    wanted: tuple[int, int],
    first_point: str | None,
) -> None:
    while True:
        left = {
            "coordinator": max(0, wanted[0] - outcome.kills["coordinator"]),
            "receiver": max(0, wanted[1] - outcome.kills["receiver"]),
        }
        if not sum(left.values()):
            return
        wait_for_progress(threads, outcome)
        kind = draw.choices(list(left), list(left.values()))[0]
        if kind == "receiver":
            processes.kill(draw.choice(list(processes.paths)))
            outcome.kills["receiver"] += 1
        else:
            killer.kill(first_point)
            first_point = None


def wait_for_progress(threads: list[Publisher], outcome: Outcome) -> None:
    """Wait until something was published, so that a kill can lose data."""
    before = outcome.counts["batches answered"]
    deadline_s = time.monotonic() + PATIENCE_S
    while outcome.counts["batches answered"] < before + 5 * len(threads):
        if time.monotonic() > deadline_s or outcome.violations:
            raise TimeoutError("the cluster is stuck")
        time.sleep(0.005)


def _settle(cluster: Cluster, threads: list[Publisher], outcome: Outcome) -> None:
    """Wait until everything is answered, delivered and acknowledged."""
    for thread in threads:
        thread.stopping.set()
    for thread in threads:
        thread.join(PATIENCE_S + 10.0)
    deadline_s = time.monotonic() + PATIENCE_S
    result: dict[str, Any] = {}
    while time.monotonic() < deadline_s:
        with contextlib.suppress(PubSubError), cluster.client(timeout_s=PATIENCE_S) as client:
            result = client.status()["durable_receivers"]
            if result["waiting"] == 0:
                break
        time.sleep(0.02)
    else:
        outcome.violations.append(f"not everything was acknowledged in {PATIENCE_S} s: {result}")
    if result.get("dropped") or result.get("size_bytes"):
        outcome.violations.append(f"dropped, or left on the disk: {result}")


def _judge(processes: Receivers, threads: list[Publisher], outcome: Outcome) -> None:
    for owner, name in processes.paths:
        matches = OWNS[owner]
        sent = {key: value for thread in threads for key, value in thread.sent.items() if matches(value)}
        answered = {key for thread in threads for key in thread.answered if key in sent}
        deaths = outcome.kills.total()
        counts, violations = judge(sent, answered, processes.lines((owner, name)), deaths)
        outcome.counts.update(counts)
        outcome.violations += [f"{owner}/{name}: {violation}" for violation in violations]


def figures_of(outcome: Outcome) -> list[record.Figure]:
    """Return what ``docs/operations/reliability.md`` shows of a run."""

    def figure(name: str, value: float, unit: str = "", target: str = "") -> record.Figure:
        return record.Figure(name, value, unit, target, seed=outcome.seed, workload="durable")

    return [
        figure("coordinators killed", outcome.kills["coordinator"], "", ">= 50"),
        figure("receivers killed", outcome.kills["receiver"], "", ">= 50"),
        figure("kills at named instants", outcome.named.total()),
        figure("batches answered", outcome.counts["batches answered"]),
        figure("notifications written down", outcome.counts["notifications"]),
        figure("notifications lost", outcome.counts["lost"], "", "<= 0"),
        figure("notifications repeated, with the same key", outcome.counts["repeated"]),
        figure("coordinator restart, median", statistics.median(outcome.restart_s), "s"),
        figure("length of the run", outcome.seconds, "s"),
        figure("broken promises", len(outcome.violations), "", "<= 0"),
    ]


def main() -> int:
    """Run from the command line; return the exit status."""
    parser = argparse.ArgumentParser(description="Kill a coordinator and durable receivers; lose nothing.")
    parser.add_argument("--kills", default="50,50", help="coordinators,receivers")
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--record", action="store_true", help="write benchmarks/results/faults_durable.csv")
    parser.add_argument("--receive", nargs=4, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.receive:
        receive(*options.receive)
        return 0
    coordinators, receivers = (int(number) for number in options.kills.split(","))
    seed = options.seed if options.seed is not None else random.randrange(1 << 32)
    outcome = run(seed, coordinators, receivers)
    print(outcome.line())
    if options.record:
        record.write("faults_durable", figures_of(outcome))
    return outcome.status()


if __name__ == "__main__":
    raise SystemExit(main())
