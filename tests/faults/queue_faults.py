"""Kill every process around some queues; nothing may be lost or reordered: ``make queue-faults``.

Publishers run throughout. Two consumer processes share one queue, a third takes digests over HTTP, and a
webhook posts to a server in this process. Each appends to its queue's journal before it acknowledges. In the
end, every notification of an answered batch must be in every journal, and each owner's must first appear in
the order in which they were published.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

import msgspec
import orjson
from durable import PATIENCE_S, SILENCE_S, Killer, Publisher, wait_for_cluster, wait_for_progress
from outcome import Outcome

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.benchmarks import record
from pubsub_cluster.client import session
from pubsub_cluster.system.fault_points import VARIABLE

OWNERS = {f"u{number}": range(10 * number, 10 * number + 25) for number in range(10)}
QUEUES = ("shared", "digests", "webhook")
CONSUMERS = ("shared", "shared", "digests")
WEIGHTS = {"coordinator": 3, "consumer": 5, "worker": 1, "tuner": 1, "gateway": 1, "webhook sender": 2}
LEASE_S = 0.5


def write(journal, items) -> None:
    """Append notifications, each with one write."""
    for one in items:
        fields = [one[name] for name in ("owner", "publisher", "batch_id", "event_index")]
        journal.write(orjson.dumps([*fields, one["event"]["value"]]) + b"\n")


def consume(base: Path, name: str, address: str, token: str) -> None:
    """Run a consumer: fail some deliveries and log the others."""
    session.SILENCE_S = SILENCE_S
    with (
        open(base / name, "ab", buffering=0) as journal,
        Client(base / "data", timeout_s=PATIENCE_S) as client,
    ):
        wait_for_cluster(client)
        while name == "shared":
            items = client.queue_receive(name, max=20, wait_s=0.3, lease_s=LEASE_S)
            handled = random.randrange(len(items)) if items and random.random() < 0.1 else len(items)
            write(journal, msgspec.to_builtins(items[:handled]))
            client.queue_ack(name, items[:handled])
            client.queue_nack(name, items[handled:], delay_s=0.02)
        while True:
            with contextlib.suppress(OSError, HTTPException, KeyError):
                items = post(address, token, "receive", {"wait_s": 0.3, "lease_s": LEASE_S})["items"]
                write(journal, items)
                post(address, token, "ack", {"receipts": [one["receipt"] for one in items]})
                continue
            time.sleep(0.05)


def post(address: str, token: str, action: str, body: dict):
    with contextlib.closing(HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        connection.request("POST", f"/v1/queues/digests/{action}", orjson.dumps(body), headers)
        return orjson.loads(connection.getresponse().read())


@contextlib.contextmanager
def webhook_server(path: Path):
    """Serve a webhook on loopback; yield its URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            with contextlib.suppress(OSError, ValueError):  # its sender was killed
                write(journal, orjson.loads(self.rfile.read(int(self.headers["content-length"]))))
                self.send_response_only(204)
                self.end_headers()

    with open(path, "ab", buffering=0) as journal, ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


def judge(journal: list[list], sent: dict, answered: set) -> tuple[int, int, list[str]]:
    """Return the lost notifications, the repeated ones, and what is wrong with a journal."""
    first, violations = defaultdict(dict), []
    for owner, publisher, batch_id, index, value in journal:
        if sent.get((publisher, batch_id, index)) != value or value not in OWNERS[owner]:
            violations.append(f"{owner} got {value} as {publisher}/{batch_id}/{index}")
        first[owner, publisher].setdefault((int(batch_id[1:]), index))
    for (owner, publisher), places in first.items():
        violations += [
            f"{owner} got {before} before {after} from {publisher}"
            for before, after in itertools.pairwise(places)
            if before > after
        ]
    lost = [
        (owner, key)
        for key in answered
        for owner, values in OWNERS.items()
        if sent[key] in values and (int(key[1][1:]), key[2]) not in first[owner, key[0]]
    ]
    violations += [f"{owner} never got {key}" for owner, key in lost]
    return len(lost), len(journal) - sum(map(len, first.values())), violations


class Run:
    """A cluster with its queues, publishers and consumers."""

    def __init__(self, base: Path, stack: contextlib.ExitStack, outcome: Outcome) -> None:
        self.base, self.outcome, self.draw = base, outcome, random.Random(outcome.seed)
        with socket.create_server(("127.0.0.1", 0)) as unused:  # the same port after each restart
            self.address = f"127.0.0.1:{unused.getsockname()[1]}"
        url = stack.enter_context(webhook_server(base / "webhook"))
        settings = {"http": self.address, "webhook_allow": ["127.0.0.1/32"], "start_timeout_s": 300.0}
        self.cluster = stack.enter_context(Cluster(base / "data", **settings))
        self.client = client = stack.enter_context(self.cluster.client(timeout_s=PATIENCE_S))
        for owner, values in OWNERS.items():
            client.subscribe(f"value >= {values.start} and value < {values.stop}", owner=owner)
        client.queue_put("shared", attempts_max=10_000)
        client.queue_put("digests", attempts_max=10_000, digest_s=0.2, include=["expr"])
        client.queue_put("webhook", attempts_max=10_000, webhook={"url": url, "batch_max": 50})
        self.token = client.account_add("consumer", roles=["subscriber"])["token"]
        self.consumers = list(map(self.start_consumer, CONSUMERS))
        stack.callback(lambda: [(one.kill(), one.wait()) for one in self.consumers])
        self.publishers = [Publisher(base / "data", number, outcome.seed, outcome) for number in range(2)]
        for thread in self.publishers:
            thread.start()
            stack.callback(thread.stopping.set)
        self.killer = Killer(self.cluster, base / "points", self.draw, outcome, starts_killed=0.1)

    def start_consumer(self, name: str) -> subprocess.Popen:
        command = [sys.executable, __file__, f"--consume={self.base},{name},{self.address},{self.token}"]
        return subprocess.Popen(
            command, env={key: text for key, text in os.environ.items() if key != VARIABLE}
        )

    def fault(self, kind: str) -> None:
        """Kill a process of a kind, if one is running."""
        if kind == "coordinator":
            self.killer.kill()
            return
        if kind == "consumer":
            at = self.draw.randrange(len(CONSUMERS))
            assert self.consumers[at].poll() is None, "a consumer ended by itself"
            self.consumers[at].kill()
            self.consumers[at].wait()
            self.consumers[at] = self.start_consumer(CONSUMERS[at])
        else:
            status = self.client.status()
            worker = status["workers"][0] if status["workers"][0]["ready"] else {}
            children = {"worker": worker, "gateway": status["http"], "webhook sender": status["webhooks"]}
            if (pid := children.get(kind, status["tuner"]).get("pid")) is None:
                return
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.outcome.kills[kind] += 1
        time.sleep(self.draw.random())  # so that its successor gets some work done

    def finish(self) -> None:
        """Stop publishing, wait until the queues are empty, and check the journals."""
        outcome, deadline_s = self.outcome, time.monotonic() + 3 * PATIENCE_S
        for thread in self.publishers:
            thread.stopping.set()
            thread.join()
        while (status := self.client.status()["delivery_queues"])[
            "backlog"
        ] and time.monotonic() < deadline_s:
            time.sleep(0.1)
        if status["backlog"] or status["dropped"] or status["dead_letters"]:
            outcome.violations.append(f"left over or dropped: {status}")
        sent = {key: value for thread in self.publishers for key, value in thread.sent.items()}
        answered = {key for thread in self.publishers for key in thread.answered}
        for name in QUEUES:
            journal = list(map(orjson.loads, (self.base / name).read_bytes().splitlines()))
            lost, repeated, violations = judge(journal, sent, answered)
            outcome.counts.update(received=len(journal), lost=lost, repeated=repeated)
            outcome.violations += [f"{name}: {violation}" for violation in violations]


def run(seed: int, faults: int, kinds: tuple[str, ...] = ()) -> Outcome:
    """Inject the faults of `kinds`, then random ones up to `faults`, and check the result."""
    outcome, start_s = Outcome("queues", seed, tuple(WEIGHTS)), time.monotonic()
    base = Path(tempfile.mkdtemp(prefix="psc-", dir="/tmp"))
    (base / "points").mkdir()
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch.dict(os.environ, {VARIABLE: str(base / "points")}))
        stack.enter_context(mock.patch.object(session, "SILENCE_S", SILENCE_S))
        try:
            running, first = Run(base, stack, outcome), list(kinds)
            while outcome.kills.total() < faults:
                wait_for_progress(running.publishers, outcome)
                running.fault(
                    first.pop(0) if first else running.draw.choices(*zip(*WEIGHTS.items(), strict=True))[0]
                )
            running.finish()
        except (AssertionError, OSError, PubSubError) as error:
            outcome.violations.append(f"the run ended early: {type(error).__name__}: {error}")
    outcome.seconds = time.monotonic() - start_s
    if outcome.violations:
        sys.stderr.write(f"the data directory is kept: {base}\n")
    else:
        shutil.rmtree(base)
    return outcome


def main() -> int:
    """Run from the command line; return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--faults", type=int, default=500)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--record", action="store_true", help="write benchmarks/results/faults_queues.csv")
    parser.add_argument("--consume", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.consume:
        base, *rest = options.consume.split(",")
        consume(Path(base), *rest)
    outcome = run(options.seed, options.faults)
    print(outcome.line())
    if options.record:
        figures = {f"{kind}s killed": outcome.kills[kind] for kind in WEIGHTS}
        figures |= {
            f"notifications {name}": outcome.counts[name] for name in ("received", "lost", "repeated")
        }
        figures["guarantees violated"] = len(outcome.violations)
        rows = [record.Figure(*one, "", seed=outcome.seed, workload="queues") for one in figures.items()]
        record.write("faults_queues", rows)
    return outcome.status()


if __name__ == "__main__":
    raise SystemExit(main())
