"""Run `queue_faults` beside a `loud_tenant`, with backups, within the deployment's limits: ``make soak``.

Nothing may be lost, the quiet tenant's publishers may reach the default timeout only while the coordinator
restarts, and memory and disk must level off. A restart would hide a leak, so the coordinator is killed only
in the first third of the run, and the last third is compared with the second.
"""

import argparse
import contextlib
import os
import random
import re
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from statistics import median
from unittest import mock

import psutil
import queue_faults
from loud_tenant import LoudTenant
from outcome import Outcome
from queue_actors import Publisher

MIB = 1 << 20
TIMEOUT_S = 10.0  # the clients' default
FAULT_GAP_S, SAMPLE_S = 15.0, 0.5
GROWTH_MAX, SLACK_MIB = 1.1, 16  # the slack is for a compaction that only one third has sampled
MANIFEST = Path(__file__).parents[2] / "deploy" / "kubernetes.yaml"
type Samples = list[list[Counter[str]]]  # the sizes in MiB, in each third of the run


def limits_mib() -> dict[str, int]:
    """Return the limits of the Kubernetes manifest."""
    patterns = {"memory": r"limits:.*memory: (\d+)Gi", "/dev/shm": r"sizeLimit: (\d+)Gi"}
    return {name: int(re.search(one, MANIFEST.read_text())[1]) << 10 for name, one in patterns.items()}


def anonymous_mib(pid: int) -> float:
    """Return a process's share of its anonymous memory. A worker shares most of it with its forks."""
    return int(re.search(r"Pss_Anon: *(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())[1]) / 1_024


def sizes_mib(pid: int, cluster_id: str, data_dir: Path) -> Counter[str]:
    """Return a cluster's space. As in a container, its memory includes ``/dev/shm``."""
    sizes = Counter()
    for name, paths in (
        ("/dev/shm", Path("/dev/shm").glob(f"*{cluster_id}*")),
        ("disk", data_dir.rglob("*")),
    ):
        for path in paths:
            with contextlib.suppress(FileNotFoundError):
                sizes[name] += path.stat().st_blocks * 512 / MIB
    coordinator = psutil.Process(pid)
    # Between vfork and exec, a child reports the coordinator's memory as its own.
    others = [one for one in coordinator.children(recursive=True) if one.cmdline() != coordinator.cmdline()]
    sizes["coordinator"] = anonymous_mib(pid)
    sizes["memory"] = sizes["/dev/shm"] + sizes["coordinator"] + sum(anonymous_mib(one.pid) for one in others)
    return sizes


def by_third(samples: Samples, summary: Callable[[list[float]], float]) -> list[Counter[str]]:
    """Return a summary of each size in each third."""
    return [
        Counter({name: summary([one[name] for one in own]) for name in own[0]} if own else {})
        for own in samples
    ]


def growth(samples: Samples) -> list[str]:
    """Return what has not levelled off. Peaks would depend on which builds and forks happen to coincide."""
    if not all(samples):
        return ["a third of the run has no sample"]
    _, before, after = by_third(samples, median)
    return [
        f"{name} grew from {before[name]:.0f} to {after[name]:.0f} MiB"
        for name in before
        if after[name] > GROWTH_MAX * before[name] + SLACK_MIB
    ]


def longest_wait_s(waits: list[tuple[float, float]], restarts: list[tuple[float, float]]) -> float:
    """Return the longest of some intervals, not counting their time within restarts."""
    return max(
        end - begin - sum(max(0.0, min(end, up) - max(begin, down)) for down, up in restarts)
        for begin, end in waits
    )


def disturb(running: queue_faults.Run, seconds: float, alert_count: int, samples: Samples) -> None:
    """Inject faults beside the loud tenant, and fill in `samples`."""
    outcome, client, restarts = running.outcome, running.client, []
    for owner in queue_faults.REJECTED_OWNERS:  # their backlog would rightly grow for ever
        client.unsubscribe_owner(owner, discard=True)
    loud, status = LoudTenant(running.cluster, alert_count, outcome), client.status()
    start_s = time.monotonic()

    def third() -> int:
        return int(3 * (time.monotonic() - start_s) / seconds)

    def sample() -> None:
        while not loud.stopping.wait(SAMPLE_S):
            with contextlib.suppress(psutil.Error, OSError):  # a process was just killed
                sizes = sizes_mib(status["pid"], status["cluster_id"], running.base / "data")
                samples[min(third(), 2)].append(sizes)

    threads = loud, threading.Thread(target=sample, daemon=True)
    for thread in threads:
        thread.start()
    try:
        while third() < 3 and not outcome.violations:
            time.sleep(running.draw.random() * min(2 * FAULT_GAP_S, seconds / 6))
            kind, begin_s = (
                running.draw.choice([*queue_faults.WEIGHTS, "connection resets"]),
                time.monotonic(),
            )
            if third() == 0 and (kind == "coordinator" or not restarts or running.draw.random() < 0.25):
                running.fault("coordinator")
                restarts.append((begin_s, time.monotonic()))
                status = client.status()
            elif kind != "coordinator":
                running.fault(kind)
            if running.draw.random() < 0.25 or not outcome.counts["backups"]:
                client.backup(backup := running.base / "backup", full=False)
                backup.unlink()
                outcome.counts["backups"] += 1
    finally:
        loud.stopping.set()
        for thread in threads:
            thread.join()
    waited_s = longest_wait_s([wait for one in running.publishers for wait in one.waits], restarts)
    outcome.counts["ms of the quiet tenant's longest wait"] = round(1_000 * waited_s)


def run(seed: int, seconds: float, alert_count: int) -> tuple[Outcome, Samples]:
    """Return what was lost or exceeded a limit, and the samples."""
    samples = [[], [], []]
    with mock.patch.object(Publisher, "PAUSE_S_MAX", 0.3):
        outcome = queue_faults.checked(
            "soak", seed, lambda running: disturb(running, seconds, alert_count, samples)
        )
    for name, limit in limits_mib().items():
        if (peak := max(one[name] for one in by_third(samples, max))) > limit:
            outcome.violations.append(f"{name} reached {peak:.0f} MiB; the limit is {limit}")
    return outcome, samples


def main() -> int:
    """Run from the command line; return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--alerts", type=int, default=3_900)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--host-shm", action="store_true", help="do not mount a /dev/shm of the limit's size")
    options = parser.parse_args()
    if not options.host_shm:
        mount = f'mount -t tmpfs -o size={limits_mib()["/dev/shm"]}m shm /dev/shm && exec "$@"'
        confined = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh"]
        if subprocess.run([*confined, "true"], check=False).returncode:
            parser.error("this host allows no private /dev/shm; pass --host-shm")
        os.execvp("unshare", [*confined, sys.executable, *sys.argv, "--host-shm"])
    outcome, samples = run(options.seed, 60 * options.minutes, options.alerts)
    outcome.violations += growth(samples)
    if outcome.counts["ms of the quiet tenant's longest wait"] >= 1_000 * TIMEOUT_S:
        outcome.violations.append("the quiet tenant would have had a timeout")
    print(outcome.line())
    for what, thirds in ("peak", by_third(samples, max)), ("median", by_third(samples, median)):
        for name in thirds[0]:
            print(f"{what} MiB of {name} in each third:", *(f"{one[name]:.0f}" for one in thirds))
    return outcome.status()


if __name__ == "__main__":
    raise SystemExit(main())
