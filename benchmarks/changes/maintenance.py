"""The cost of full backups, scrubs and erasures by data size: ``python -m benchmarks.changes.maintenance``.

One tenant has a daily digest with a backlog, at a usual size and ten times that. In the part ``files``, the
bystander of `benchmarks.serving.bystander` publishes in another tenant during full backups and scrubs. The
backups go to the data's volume, and all but the first replace one, so the run needs three times the larger
size free. The part ``erasure`` times `erase_owner` for owners whose 20 matches are spread over the whole
backlog.
"""

import contextlib
import itertools
import random
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks.serving.bystander import RATIO, TIMEOUT_S, Reading, standing_by
from pubsub_cluster import Client, Cluster
from pubsub_cluster.papers.common.measuring.runner import Options, Results, benchmark, note, option

USERS, TOWNS = 5_000, 500
MATCHES_PER_EVENT = USERS // TOWNS
LARGE_TEXT_BYTES, LARGE_BATCH_EVENTS = 16_000, 250  # large events fill the outbox at the speed of the disk
SMALL_TEXT_BYTES, SMALL_BATCH_EVENTS = 200, 1_000
LEAVER_MATCHES = 20
SAMPLE_S, SETTLE_S = 0.01, 1.0
SIZES = {"usual size": 1, "ten times the size": 10}
DISK_SHARE = "peak extra disk / the data"
ERASURE_RATIO = "time, ten times the size / usual"


class Site(NamedTuple):
    """A cluster, the client of its operator, and that of the tenant with the digest."""

    data_dir: Path
    operator: Client
    tenant: Client


@contextlib.contextmanager
def new_site() -> Iterator[Site]:
    """Yield a site whose users each watch one town."""
    with (
        tempfile.TemporaryDirectory(prefix="psc-maintenance-") as folder,
        Cluster(Path(folder, "data"), shards=1, replicas=1, durable_all_bytes_max=1 << 40) as cluster,
        cluster.client(timeout_s=TIMEOUT_S) as operator,
        cluster.client(tenant="site", timeout_s=TIMEOUT_S) as tenant,
    ):
        tenant.queue_put("daily", key="id", digest_s=86_400, backlog_max=1 << 40)
        tenant.subscribe_many({"owner": f"user{n}", "expr": f"town = {n % TOWNS}"} for n in range(USERS))
        yield Site(Path(folder, "data"), operator, tenant)


def listings(text_bytes: int) -> Iterator[dict[str, Any]]:
    """Yield events whose texts all differ."""
    draw = random.Random(1)
    for number in itertools.count():
        yield {"id": number, "town": number % TOWNS, "text": draw.randbytes(text_bytes // 2).hex()}


def disk_bytes(folder: Path) -> int:
    """Return the space that a directory takes."""
    total = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def peak_disk_bytes(folder: Path, work: Callable[[], object]) -> int:
    """Return the most space that a directory is seen to take during the work."""
    samples, is_over = [disk_bytes(folder)], threading.Event()

    def sample() -> None:
        while not is_over.wait(SAMPLE_S):
            samples.append(disk_bytes(folder))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        work()
    finally:
        is_over.set()
        thread.join()
    return max(samples)


def add_waits(results: Results, label: str, reading: Reading, seconds: float) -> None:
    """Add the figures of one round."""
    results.add(f"longest wait, {label}", "ms", 1_000 * max(reading.waits_s))
    results.add(f"p99 wait, {label}", "ms", 1_000 * sorted(reading.waits_s)[len(reading.waits_s) * 99 // 100])
    results.add(f"longest bare sync, {label}", "ms", 1_000 * reading.sync_s)
    results.add(f"time, {label}", "s", seconds)


def measure_files(size_bytes: int, rounds: int, label: str, backups: Results, scrubs: Results) -> None:
    """Alternate full backups and scrubs of so much data."""
    with new_site() as (data_dir, operator, tenant):
        events = listings(LARGE_TEXT_BYTES)
        while (data_dir / "outbox.sqlite").stat().st_size < size_bytes:
            tenant.publish(list(itertools.islice(events, LARGE_BATCH_EVENTS)), answer="none")
        note(f"{label}: filled {disk_bytes(data_dir) / 1e6:,.0f} MB")
        time.sleep(SETTLE_S)
        with standing_by(data_dir) as reading:
            for number in range(rounds):
                reading()
                done = operator.backup(data_dir.with_name("backup"), full=True, timeout_s=TIMEOUT_S)
                if done["size_bytes"] < size_bytes or done["warnings"]:
                    raise AssertionError(f"the backup is wrong: {done}")
                add_waits(backups, label, reading(), done["seconds"])

                tenant.erase_owner(f"user{number}")
                reading()
                data_bytes, start_s = disk_bytes(data_dir), time.perf_counter()
                peak_bytes = peak_disk_bytes(data_dir, lambda: operator.scrub(timeout_s=TIMEOUT_S))
                seconds = time.perf_counter() - start_s
                add_waits(scrubs, label, reading(), seconds)
                scrubs.add(f"{DISK_SHARE}, {label}", "", (peak_bytes - data_bytes) / data_bytes)
                for results in backups, scrubs:
                    results.add(f"data, {label}", "MB", data_bytes / 1e6)


def measure_erasures(waiting_count: int, rounds: int, label: str, results: Results) -> None:
    """Erase owners beside so many waiting matches."""
    with new_site() as (_, operator, tenant):
        coordinator = psutil.Process(operator.status()["pid"])
        tenant.subscribe_many({"owner": f"leaver{n}", "expr": f"leaver = {n}"} for n in range(rounds))
        event_count = max(waiting_count // MATCHES_PER_EVENT, rounds * LEAVER_MATCHES)
        gap = event_count // (rounds * LEAVER_MATCHES)
        leavers = {gap * n: {"leaver": n % rounds} for n in range(rounds * LEAVER_MATCHES)}
        events = (one | leavers.get(one["id"], {}) for one in listings(SMALL_TEXT_BYTES))
        limited = itertools.islice(events, event_count)
        while batch := list(itertools.islice(limited, SMALL_BATCH_EVENTS)):
            tenant.publish(batch, answer="none")
        tenant.queue_receive("daily")  # a site's mailer asks all day
        note(f"{label}: filled {tenant.queue_get('daily')['backlog']:,} matches")
        time.sleep(SETTLE_S)
        for number in range(rounds):
            # An erasure waits for a checkpoint. These are periodic, so each round begins at another phase.
            time.sleep(random.Random(number).uniform(0, SETTLE_S / 2))
            backlog = tenant.queue_get("daily")["backlog"]
            start_cpu_s, start_s = sum(coordinator.cpu_times()[:2]), time.perf_counter()
            tenant.erase_owner(f"leaver{number}")
            results.add(f"time, {label}", "s", time.perf_counter() - start_s)
            results.add(f"coordinator's CPU, {label}", "s", sum(coordinator.cpu_times()[:2]) - start_cpu_s)
            if backlog - tenant.queue_get("daily")["backlog"] != LEAVER_MATCHES:
                raise AssertionError("the erasure has not removed exactly the owner's matches")


@benchmark(
    "maintenance",
    option("--parts", nargs="+", choices=("files", "erasure"), default=("files", "erasure")),
    rounds=3,
    megabytes=200,
    erasures=7,
    waiting=240_000,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each part at both sizes."""
    if "files" in options.parts:
        targets = {RATIO: "<= 2"} | {f"{DISK_SHARE}, {label}": "<= 1" for label in SIZES}
        both = Results("full backup", targets=targets), Results("scrub", targets=targets)
        for label, factor in SIZES.items():
            measure_files(factor * options.megabytes * 10**6, options.rounds, label, *both)
        for results in both:
            usual, large = (results.values[f"longest wait, {label}", "ms"] for label in SIZES)
            results.add_ratio(RATIO, large, usual)
            yield results
    if "erasure" in options.parts:
        results = Results("erasure", targets={ERASURE_RATIO: "<= 2"})
        for label, factor in SIZES.items():
            measure_erasures(factor * options.waiting, options.erasures, label, results)
        usual, large = (results.values[f"time, {label}", "s"] for label in SIZES)
        results.add_ratio(ERASURE_RATIO, large, usual)
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
