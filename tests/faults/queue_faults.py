"""Kill every process around some queues; nothing may be lost or reordered: ``make queue-faults``.

Publishers run throughout. Two consumer processes share one queue, a third takes digests over HTTP, and a
webhook posts to a server in this process. One owner also has a durable receiver in a process of its own.
Each of them appends to its journal before it acknowledges.

A few notifications are poison: they fail the whole receive or request that has them. The webhook's target
also rejects some owners altogether, other tenants are at their quotas (`queue_neighbours`), connections are
reset, and the cluster moves to a new directory by backup and restore.

Whatever these do, every other notification of an answered batch must be in every journal and must not be a
dead letter, and each owner's must first appear in the order in which they were published. A keyed queue
must report exactly the alarms and clearings of its readings (`queue_alarms`).
"""

import argparse
import contextlib
import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

import msgspec
import orjson
from outcome import Outcome
from queue_actors import PATIENCE_S, SILENCE_S, Killer, Publisher, wait_for_cluster, wait_for_progress
from queue_neighbours import Neighbours, prepare

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.client import session
from pubsub_cluster.gateway.webhooks.signing import Signer
from pubsub_cluster.system.fault_points import VARIABLE

sys.path.append(str(Path(__file__).parents[2]))  # for a run as a script
from tests.support.proxy import Proxy, free_port

OWNERS = {f"u{number}": range(10 * number, 10 * number + 25) for number in range(10)}
QUEUES = ("shared", "digests", "webhook")
CONSUMERS = ("shared", "shared", "digests")
RECEIVER, RECEIVER_OWNER = "receiver", "u0"
PROCESSES = (*CONSUMERS, RECEIVER)
WEIGHTS = {
    "coordinator": 3,
    "consumer": 5,
    RECEIVER: 2,
    "worker": 1,
    "tuner": 1,
    "gateway": 1,
    "webhook sender": 2,
}
OTHER_WEIGHTS = {"connection resets": 3, "restores": 0.2}
REJECTED_OWNERS = [f"rejected{number}" for number in range(20)]
RESTORE_POINTS = ("restore.exchange", "restore.service", "accounts.write")
POISON_EVERY = 200  # batches
LEASE_S = 0.5
FIELDS = ("owner", "publisher", "batch_id", "event_index")


def is_poison(queue: str, batch_id: str, event_index: int) -> bool:
    """Return whether a consumer fails on an event. The digests' consumer and the receiver take all."""
    return queue in ("shared", "webhook") and event_index == 0 and int(batch_id[1:]) % POISON_EVERY == 2


def write(journal, items) -> None:
    """Append notifications, each with one write."""
    for one in items:
        fields = [one[name] for name in FIELDS]
        journal.write(orjson.dumps([*fields, one["event"]["value"]]) + b"\n")


def consume(base: Path, name: str, address: str, token: str) -> None:
    """Run a consumer: fail some deliveries and log the others."""
    session.SILENCE_S = SILENCE_S
    with (
        open(base / name, "ab", buffering=0) as journal,
        Client(base / "data", timeout_s=PATIENCE_S) as client,
    ):
        wait_for_cluster(client)
        if name == RECEIVER:
            listen(client, journal)
        while name == "shared":
            items = client.queue_receive(name, max=20, wait_s=0.3, lease_s=LEASE_S)
            if any(is_poison(name, item.batch_id, item.event_index) for item in items):
                if random.random() < 0.9:  # otherwise the lease expires, as after a crash
                    client.queue_nack(name, items)
                continue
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


def listen(client: Client, journal) -> None:
    """Log what the durable receiver gets; end the process at a reported loss or a sequence out of order."""
    last_sequence = 0
    for one in client.listen(RECEIVER_OWNER, durable=RECEIVER, window=64, on_silence=lambda: None):
        assert one.sequence > last_sequence and not one.dropped, one
        last_sequence = one.sequence
        write(journal, [{name: getattr(one, name) for name in (*FIELDS, "event")}])
    raise SystemExit("the receiver's notifications have ended")


def post(address: str, token: str, action: str, body: dict):
    with contextlib.closing(HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        connection.request("POST", f"/v1/queues/digests/{action}", orjson.dumps(body), headers)
        return orjson.loads(connection.getresponse().read())


class Target:
    """Answers a webhook's requests, and checks their signatures and ids."""

    def __init__(self, journal, outcome: Outcome) -> None:
        self._journal, self._outcome = journal, outcome
        self._contents: dict[str, int] = {}  # a hash of the notifications, by webhook-id
        self.signer: Signer | None = None
        self.drops_next = False
        self.seen: set[tuple] = set()  # owners and keys that were accepted, or refused as poison

    def status(self, path: str, headers, body: bytes) -> int | None:
        """Return the status of a request, or None to close its connection."""
        items, identifier = orjson.loads(body), headers["webhook-id"]
        if path == "/rejecting":
            return 500
        signed = self.signer.headers(identifier, int(headers["webhook-timestamp"]), body)
        if signed["webhook-signature"] != headers["webhook-signature"]:
            self._outcome.violations.append(f"{identifier} is not signed with the queue's first secret")
        keys = [(one["owner"], one["publisher"], one["batch_id"], one["event_index"]) for one in items]
        if self._contents.setdefault(identifier, content := hash(frozenset(keys))) != content:
            self._outcome.violations.append(f"different notifications have the id {identifier}")
        if self.drops_next:
            self.drops_next = False
            return None
        if any(owner in REJECTED_OWNERS for owner, *_ in keys):
            self._outcome.counts["requests rejected"] += 1
            return 500
        if any(is_poison("webhook", *key[2:]) for key in keys):
            self.seen.update(keys if len(keys) == 1 else ())
            return 422
        self.seen.update(keys)
        write(self._journal, items)
        return 204


@contextlib.contextmanager
def webhook_server(target: Target):
    """Serve a webhook on loopback; yield its URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            with contextlib.suppress(OSError, ValueError):  # its sender was killed
                body = self.rfile.read(int(self.headers["content-length"]))
                if (status := target.status(self.path, self.headers, body)) is not None:
                    self.send_response_only(status)
                    self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


def judge(journal: list[list], sent: dict, answered: set, owners=OWNERS) -> tuple[int, int, list[str]]:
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
        for owner in owners
        if sent[key] in OWNERS[owner] and (int(key[1][1:]), key[2]) not in first[owner, key[0]]
    ]
    violations += [f"{owner} never got {key}" for owner, key in lost]
    return len(lost), len(journal) - sum(map(len, first.values())), violations


class Run:
    """A cluster with its queues, publishers and consumers."""

    def __init__(self, base: Path, stack: contextlib.ExitStack, outcome: Outcome) -> None:
        self.base, self.outcome, self.draw = base, outcome, random.Random(outcome.seed)
        # The same ports after each restart.
        self.address, listen = f"127.0.0.1:{free_port()}", f"tcp://127.0.0.1:{free_port()}"
        self.target = Target(stack.enter_context((base / "webhook").open("ab", buffering=0)), outcome)
        url = stack.enter_context(webhook_server(self.target))
        self.proxy = stack.enter_context(contextlib.closing(Proxy(listen)))
        settings = {"http": self.address, "webhook_allow": ["127.0.0.1/32"], "start_timeout_s": 300.0}
        settings["site_credentials"] = str(base / "site.json")
        self.cluster = stack.enter_context(Cluster(base / "data", listen=listen, **settings))
        self.client = client = stack.enter_context(self.cluster.client(timeout_s=PATIENCE_S))
        for owner, values in OWNERS.items():
            client.subscribe(f"value >= {values.start} and value < {values.stop}", owner=owner)
        client.subscribe_many(
            {"expr": f"value = {value}", "owner": owner} for value, owner in enumerate(REJECTED_OWNERS)
        )
        client.queue_put("shared", owner_prefix="u")
        client.queue_put("digests", owner_prefix="u", digest_s=0.2, include=["expr"])
        webhook = {"url": url, "batch_max": 50, "dead_letter_statuses": [422]}
        self.target.signer = Signer([client.queue_put("webhook", webhook=webhook)["secret"]], 0.0)
        self.token = client.account_add("consumer", roles=["subscriber"])["token"]
        self.credentials = prepare(self.cluster, client, f"{url}rejecting")
        self.killer = Killer(self.cluster, base / "points", self.draw, outcome, starts_killed=0.1)
        self.sent, self.answered, self.publisher_numbers = {}, set(), itertools.count()
        self.start_clients()
        stack.callback(self.abandon_clients)

    def start_clients(self) -> None:
        # Notifications are stored for a receiver from its first connection on.
        self.client.listen(RECEIVER_OWNER, durable=RECEIVER).close()
        self.consumers = list(map(self.start_consumer, PROCESSES))
        self.neighbours = Neighbours(self.cluster, self.proxy.endpoint, self.credentials, self.outcome)
        self.publishers = [
            Publisher(self.base / "data", number, self.outcome.seed, self.outcome)
            for number in itertools.islice(self.publisher_numbers, 2)
        ]
        for thread in self.publishers:
            thread.start()

    def abandon_clients(self) -> None:
        for running in (self.neighbours, *self.publishers):
            running.stopping.set()
        for consumer in self.consumers:
            consumer.kill()
            consumer.wait()

    def start_consumer(self, name: str) -> subprocess.Popen:
        command = [sys.executable, __file__, f"--consume={self.base},{name},{self.address},{self.token}"]
        return subprocess.Popen(
            command, env={key: text for key, text in os.environ.items() if key != VARIABLE}
        )

    def fault(self, kind: str) -> None:
        """Inject a fault; a process is killed only if one of its kind is running."""
        if kind in OTHER_WEIGHTS:
            (self.restore if kind == "restores" else self.reset)()
            self.outcome.counts[kind] += 1
            return
        if kind == "coordinator":
            self.killer.kill()
            return
        if kind in ("consumer", RECEIVER):
            at = PROCESSES.index(RECEIVER) if kind == RECEIVER else self.draw.randrange(len(CONSUMERS))
            assert self.consumers[at].poll() is None, "a consumer ended by itself"
            self.consumers[at].kill()
            self.consumers[at].wait()
            self.consumers[at] = self.start_consumer(PROCESSES[at])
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

    def reset(self) -> None:
        """Abort the TCP clients' connections and one of the webhook's."""
        self.proxy.reset()
        self.target.drops_next = True

    def restore(self) -> None:
        """Move to an empty directory by a backup, and kill the coordinator during the first attempt."""
        self.drain()  # a backup has no notifications
        self.client.backup(backup := self.base / "backup", full=False)
        self.cluster.stop()
        shutil.rmtree(self.base / "data")
        # The accounts come from the backup, so the port must wait for it.
        usual = self.cluster.config
        self.cluster.config = replace(usual, listen=None, site_credentials=None)
        self.cluster.start()
        name = f"{self.draw.choice(('before', 'after'))}.{self.draw.choice(RESTORE_POINTS)}"
        (point := self.base / "points" / name).touch()
        with self.cluster.client(timeout_s=1.0) as client, contextlib.suppress(PubSubError):
            client.restore(backup, timeout_s=0.0)
        deadline_s = time.monotonic() + PATIENCE_S
        while point.exists():
            assert time.monotonic() < deadline_s, f"the restore never reached {name}"
            time.sleep(0.01)
        self.outcome.named[name] += 1
        self.cluster.kill()
        self.cluster.start()
        if name == "before.restore.exchange":  # after any other, the start completes it
            assert not self.client.queue_list(), "a restore that was not committed added queues"
            self.client.restore(backup)
        self.cluster.stop()
        self.cluster.config = usual
        self.cluster.start()
        self.start_clients()

    def drain(self) -> None:
        """Stop publishing, wait for all that consumers accept, check the dead letters and end the clients."""
        for thread in self.publishers:
            thread.stopping.set()
            thread.join()
            self.sent |= thread.sent
            self.answered |= thread.answered
        self.neighbours.stop()
        # The webhook's queue never empties, because of the rejected owners.
        keys = [key for thread in self.publishers for key in thread.answered]
        posted = {
            (owner, *key) for key in keys for owner, values in OWNERS.items() if self.sent[key] in values
        }
        deadline_s = time.monotonic() + 3 * PATIENCE_S
        while posted - self.target.seen or self.has_backlog():
            assert time.monotonic() < deadline_s, f"left over: {self.client.queue_list()}"
            time.sleep(0.2)
        for name in QUEUES:
            if dropped := self.client.queue_get(name)["dropped"]:
                self.outcome.violations.append(f"{name}: {dropped} were dropped")
            after = 0
            while letters := self.client.queue_dead_letters(name, after=after, max=1_000):
                after = letters[-1].sequence
                self.outcome.counts["dead letters"] += len(letters)
                self.outcome.violations += [
                    f"{name}: a good notification is a dead letter: {one}"
                    for one in letters
                    if one.owner in OWNERS and not is_poison(name, one.batch_id, one.event_index)
                ]
        self.abandon_clients()
        self.target.seen.clear()

    def has_backlog(self) -> bool:
        """Return whether a consumer or the receiver has yet to acknowledge a notification."""
        assert all(process.poll() is None for process in self.consumers), "a consumer ended by itself"
        backlogs = [self.client.queue_get(name)["backlog"] for name in CONSUMERS]
        return any(backlogs) or self.client.status()["durable_receivers"]["waiting"] > 0

    def finish(self) -> None:
        """Check the journals, once everything is delivered."""
        self.drain()
        for name in (*QUEUES, RECEIVER):
            owners = [RECEIVER_OWNER] if name == RECEIVER else OWNERS
            journal = list(map(orjson.loads, (self.base / name).read_bytes().splitlines()))
            accepted = {key for key in self.answered if not is_poison(name, *key[1:])}
            lost, repeated, violations = judge(journal, self.sent, accepted, owners)
            self.outcome.counts.update(received=len(journal), lost=lost, repeated=repeated)
            self.outcome.violations += [f"{name}: {violation}" for violation in violations]


def run(seed: int, faults: int, kinds: tuple[str, ...] = ()) -> Outcome:
    """Inject the faults of `kinds`, then random ones up to `faults` kills, and check the result."""

    def disturb(running: Run) -> None:
        first, weights = list(kinds), WEIGHTS | OTHER_WEIGHTS
        while first or running.outcome.kills.total() < faults:
            wait_for_progress(running.publishers, running.outcome)
            running.fault(
                first.pop(0) if first else running.draw.choices(*zip(*weights.items(), strict=True))[0]
            )

    return checked("queues", seed, disturb)


def checked(name: str, seed: int, disturb: Callable[[Run], None]) -> Outcome:
    """Start a run, pass it to `disturb`, and check the result."""
    outcome, start_s = Outcome(name, seed, tuple(WEIGHTS)), time.monotonic()
    base = Path(tempfile.mkdtemp(prefix="psc-", dir="/tmp"))
    (base / "points").mkdir()
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch.dict(os.environ, {VARIABLE: str(base / "points")}))
        stack.enter_context(mock.patch.object(session, "SILENCE_S", SILENCE_S))
        try:
            disturb(running := Run(base, stack, outcome))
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
    parser.add_argument("--consume", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.consume:
        base, *rest = options.consume.split(",")
        consume(Path(base), *rest)
    outcome = run(options.seed, options.faults, tuple(OTHER_WEIGHTS))
    print(outcome.line())
    return outcome.status()


if __name__ == "__main__":
    raise SystemExit(main())
