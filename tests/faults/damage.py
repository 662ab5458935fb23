"""Flip a bit in, or truncate, one stored file at a time: ``python -m tests.faults.damage --files 10000``.

Each damaged copy of a data directory is opened through the storage classes, or with ``--clusters`` by a
cluster. The data must be intact, or the damage refused or reported and also found by the check behind
``verify``. Prints the outcomes by file, and ends with status 1 after any other outcome.
"""

import argparse
import contextlib
import logging
import logging.handlers
import random
import select
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
import zmq

from pubsub_cluster import Cluster
from pubsub_cluster.alerts.columns import Alerts
from pubsub_cluster.alerts.packing import pack
from pubsub_cluster.base.errors import StartError, StoreError
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.maintenance.damage import find_damage
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader
from pubsub_cluster.coordinator.queues.deduplication.alert_state import Change
from pubsub_cluster.coordinator.queues.store.state.jobs import Update
from pubsub_cluster.coordinator.storage.change_log import ChangeLog, Origin
from pubsub_cluster.coordinator.storage.poison_file import read_poison_file, write_poison_file
from pubsub_cluster.coordinator.storage.request_origins import RecoveredRequests
from pubsub_cluster.coordinator.storage.reserve import RESERVE_FILE
from pubsub_cluster.coordinator.storage.settings_file import Settings, read_settings, write_settings
from pubsub_cluster.coordinator.storage.sqlite_file import PAGE_SIZE_BYTES
from pubsub_cluster.registry.snapshots import newest_snapshot
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked
from pubsub_cluster.storage.packed_file import PackedWriter, opened
from pubsub_cluster.tuner.messages import STATISTICS_KIND
from tests.support.kept_catalogue import SCHEMA, contents, new_registry, snapshot_of
from tests.support.outbox_driver import OutboxDriver

GOOD = INTACT, REFUSED, REPORTED = "intact", "refused", "reported"
OWNERS = ("ann", "bob")
REQUESTS = 60
STATISTICS, POISON = f"statistics-{'0' * 32}.packed", "poison/1.batch"
KEYS = np.sort(mixed(np.arange(1, 400, dtype=np.uint64)))
TRUNCATED_SHARE = 0.2
PAGE_HEADER_SIZE_BYTES = 24
SERVER_KEY = b"JTKVSB%%)wK0E.X)V>+}o?pNmC{O&4W4b!Ni{Lh6"  # from the ZeroMQ manual


class Opened(NamedTuple):
    """The contents read from a data directory, and whether damage was reported."""

    data: dict[str, Any]
    queues: dict[str, list[Any]]
    dropped: int
    is_reported: bool
    alerts: frozenset = frozenset()


def build(root: Path) -> list[Path]:
    """Write every kind of stored file; return the directory after a crash, and after a clean stop."""
    data_dir, registry = root / "stopped", new_registry()
    (data_dir / "poison").mkdir(parents=True)
    data_dir.chmod(0o700)
    (data_dir / "server.key").write_bytes(SERVER_KEY)
    account = {
        "roles": ["publisher"],
        "token_hash": "0" * 64,
        "public_key": zmq.curve_public(SERVER_KEY).decode(),
    }
    Accounts(data_dir).answer({"action": "add", "name": "shop", "settings": account})
    write_settings(data_dir, Settings({"rp_min": 10.0}))
    write_poison_file(data_dir / POISON, {"batch_id": "b"}, [b"events" * 20])
    (data_dir / "cluster.json").write_bytes(encode_checked({"format": 1, "listen": None}))
    with PackedWriter(data_dir / STATISTICS, STATISTICS_KIND) as file:
        file.add("counts", np.arange(100))
        file.finish({"events": 100})
    with (
        contextlib.closing(ChangeLog(data_dir, "full")) as log,
        OutboxDriver(data_dir, OutboxQuotas(notifications_max=30)) as outbox,
    ):
        log.start()
        log.marks.clock_us = 1_000_000
        for number in range(REQUESTS):
            text = f'x = {number} AND y != "{"u" * (5_000 if number % 25 == 3 else 100)}"'
            changes = [registry.stage_subscribe({"id": f"s{number}", "expr": text, "owner": "ann"})[0]]
            if number % 5 == 4:
                changes.append(registry.stage_unsubscribe(f"s{number - 2}")[0])
            log.commit(changes, Origin(f"subscribe r{number}", 0, None))
            while not log.poll():
                assert select.select([log.wake_fd], [], [], 60)[0]
            registry.apply(len(changes))
            if number == REQUESTS // 2:
                snapshot_of(registry, log, data_dir)
        log.keep_schema(SCHEMA)
        for owner in (*OWNERS, "gone"):
            outbox.create(owner, is_bound=True)  # so that the stored state has dropped notifications
        for number in range(20):
            events = [{"x": number, "pad": "p" * (6_000 if number % 8 == 7 else 150)}, {"x": -number}]
            outbox.publish(f"b{number}", events, ("ann", "gone") if number % 2 else (*OWNERS, "gone"))
        outbox.forget("gone")
        add_alert_state(outbox)
        outbox.acknowledge("bob", 3)
        for owner in OWNERS:
            outbox.acknowledge(owner, outbox.receive(owner)[0][0])
        crashed = copy_of(data_dir, root / "crashed")
    return [crashed, data_dir]


def add_alert_state(outbox: OutboxDriver) -> None:
    outbox.create_queue("keyed", key="k")
    alerts, recorder = Alerts.zeros(len(KEYS))._replace(key=KEYS, rule=KEYS), outbox.service.recorder
    alerts.queue[:], alerts.seen[:] = outbox.service.outbox.queues.named("default", "keyed").number, 2**32 - 1
    header = RecordHeader(0, "p", "keyed", 0, [], [0], [1])
    recorder._write(header, [b"-"], Change(Update(KEYS.tolist(), pack(alerts))), 0.0)
    outbox.until(lambda: not recorder.is_writing)


def copy_of(data_dir: Path, target: Path) -> Path:
    """Copy a data directory without its reserve, which holds no data."""
    shutil.rmtree(target, ignore_errors=True)
    return shutil.copytree(data_dir, target, ignore=shutil.ignore_patterns(RESERVE_FILE))


def damage(path: Path, draw: random.Random) -> str:
    """Damage a file and describe how. Bits are drawn mostly from used bytes and page headers."""
    data = bytearray(path.read_bytes())
    if draw.random() < TRUNCATED_SHARE:
        anywhere = draw.randrange(len(data))
        size = draw.choice(
            [anywhere, anywhere - anywhere % PAGE_SIZE_BYTES, max(0, len(data) - draw.randint(1, 200))]
        )
        path.write_bytes(data[:size])
        return f"cut to {size} bytes"
    used = np.flatnonzero(np.frombuffer(data, np.uint8))
    header = draw.randrange(0, len(data), PAGE_SIZE_BYTES) + draw.randrange(PAGE_HEADER_SIZE_BYTES)
    at = draw.choice(
        [draw.randrange(len(data)), header % len(data), *(int(draw.choice(used)) for _ in range(2))]
    )
    bit = draw.randrange(8)
    data[at] ^= 1 << bit
    path.write_bytes(data)
    return f"bit {bit} of byte {at}"


@contextlib.contextmanager
def logged_warnings() -> Iterator[list[logging.LogRecord]]:
    """Collect the warnings and errors of the block."""
    logger, handler = logging.getLogger("pubsub_cluster"), logging.handlers.BufferingHandler(1 << 20)
    handler.setLevel(logging.WARNING)
    logger.addHandler(handler)
    try:
        yield handler.buffer
    finally:
        logger.removeHandler(handler)


def open_stores(data_dir: Path) -> Opened:
    """Read everything, as a start and later requests do."""
    with logged_warnings() as warnings:
        accounts, registry = Accounts(data_dir), new_registry()
        data: dict[str, Any] = {"accounts": (accounts.by_name, accounts.quotas, accounts.server_key)}
        with contextlib.closing(ChangeLog(data_dir, "full")) as log:
            requests = RecoveredRequests(log, msgspec.structs.asdict)
            with newest_snapshot(data_dir, log.lineage, SCHEMA, log.end.version) as snapshot:
                if snapshot is not None:
                    registry.take_over(snapshot)
                registry.replay(lambda: log.replay(snapshot.facts.version if snapshot else 0))
            data["subscriptions"] = contents(registry)
            data["log"] = log.state(), log.end, log.marks.clock_us, list(log.replay())
            data["expressions"] = log.expressions(range(1, log.end.version + 1))
            data["requests"] = [requests.results("subscribe", f"r{n}", 0) for n in range(0, REQUESTS, 7)]
        data["settings"], data["poison"] = read_settings(data_dir), read_poison_file(data_dir / POISON)
        with opened(data_dir / STATISTICS, STATISTICS_KIND) as file:
            data["statistics"] = file.facts, file.column("counts").tolist()
        try:
            data["facts"] = decode_checked((data_dir / "cluster.json").read_bytes())
        except ValueError as error:
            raise StoreError("cluster.json is damaged") from error
        with OutboxDriver(data_dir) as outbox:
            outbox.service.expiry.tick = lambda _: None  # it would need the subscriptions
            data["receivers"] = sorted(
                (one["owner"], one["acknowledged"]) for one in outbox.status()["receivers"]
            )
            queues = {owner: outbox.receive(owner) for owner, _ in data["receivers"]}
            alerts = frozenset(
                zip(
                    *outbox.result_of(outbox.service.alert_state.table.find(KEYS, 1 << 20)).whole(),
                    strict=True,
                )
            )
            return Opened(data, queues, outbox.status()["dropped"], bool(warnings), alerts)


def open_cluster(data_dir: Path) -> Opened:
    """Read the subscriptions and queues through a cluster."""
    with Cluster(data_dir, pin=False) as cluster, cluster.client(timeout_s=60) as client:
        is_reported = client.verify()["differences"] > 0
        data = {"subscriptions": list(client.subscriptions()), "accounts": client.account_list()}
        queues = {}
        for owner in OWNERS:
            with client.listen(owner, durable="mailer", by_hand=True, timeout_s=2) as inbox:
                queues[owner] = [(one.sequence, one.batch_id, one.event) for one in inbox]
        status = client.status()["durable_receivers"]
        return Opened(data, queues, status["dropped"], is_reported or status["damaged_records"] > 0)


def judge(data_dir: Path, expected: Opened, read: Callable[[Path], Opened]) -> str:
    """Return one of `GOOD`, or what went wrong."""
    is_found = find_damage(copy_of(data_dir, data_dir.with_name("checked"))).total > 0
    try:
        found = read(data_dir)
    except StoreError, StartError:
        return REFUSED if is_found else "refused, but not found by verify"
    # A lookup cannot tell a lost key from a new one, so the check after each start reports that.
    if found.alerts != expected.alerts and not (is_found and found.alerts < expected.alerts):
        return "wrong alert state"
    if found[:3] == expected[:3]:
        return REPORTED if found.is_reported or found.alerts != expected.alerts else INTACT
    if not (found.is_reported and is_found):
        return "not found by verify" if found.is_reported else "silent loss"
    # Only settings and notifications may be missing, and the latter must be counted.
    if {**found.data, "settings": None} != {**expected.data, "settings": None}:
        return "wrong data"
    if any(one not in expected.queues[owner] for owner in OWNERS for one in found.queues[owner]):
        return "wrong notification"
    lost = sum(len(expected.queues[owner]) - len(found.queues[owner]) for owner in OWNERS)
    return REPORTED if found.dropped - expected.dropped == lost else "wrong count of lost notifications"


def run(
    root: Path, count: int, seed: int, read: Callable[[Path], Opened] = open_stores
) -> tuple[Counter[tuple[str, str]], list[str]]:
    """Damage `count` files; return the count of each file and outcome, and the failures."""
    draw, work = random.Random(seed), root / "damaged"
    targets = []
    for data_dir in build(root):
        expected = read(copy_of(data_dir, work))
        assert not expected.is_reported and all(expected.queues.values())
        for path in sorted(data_dir.rglob("*")):
            if path.is_file() and path.stat().st_size and path.name != RESERVE_FILE:
                weight = 6 if path.suffix in (".sqlite", ".sqlite-wal") else 1
                targets += [(data_dir, path.relative_to(data_dir), expected)] * weight
    draw.shuffle(targets)
    outcomes: Counter[tuple[str, str]] = Counter()
    failures = []
    for number in range(count):
        data_dir, name, expected = targets[number % len(targets)]
        how = damage(copy_of(data_dir, work) / name, draw)
        try:
            outcome = judge(work, expected, read)
        except Exception as error:
            outcome, how = type(error).__name__, f"{how}: {error}"
        outcomes[name.parts[0], outcome] += 1
        if outcome not in GOOD:
            failures.append(f"{outcome}: {data_dir.name}/{name}, {how}")
    return outcomes, failures


def main() -> int:
    """Run from the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=1_000, help="files read through the storage classes")
    parser.add_argument("--clusters", type=int, default=0, help="further files read by a cluster")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    status = 0
    for count, read in ((options.files, open_stores), (options.clusters, open_cluster)):
        if not count:
            continue
        with tempfile.TemporaryDirectory() as root:
            outcomes, failures = run(Path(root), count, options.seed, read)
        for name in sorted({name for name, _ in outcomes}):
            print(f"{name}:", ", ".join(f"{outcomes[name, outcome]} {outcome}" for outcome in GOOD))
        totals = [f"{sum(n for (_, found), n in outcomes.items() if found == one)} {one}" for one in GOOD]
        print(*failures, f"{count} files: {', '.join(totals)}, {len(failures)} failures", sep="\n")
        status |= bool(failures)
    return status


if __name__ == "__main__":
    sys.exit(main())
