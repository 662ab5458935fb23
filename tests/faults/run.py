"""Inject faults into a cluster under load and check all its answers: ``make faults MINUTES=2``.

    python tests/faults/run.py --minutes 2
    python tests/faults/run.py --faults 1000                 (kills and the faults of `disturber` together)
    python tests/faults/run.py --kills 500                   (only kills, of all kinds, in quick rounds)
    python tests/faults/run.py --kills 500,100,100           (workers, coordinators, tuners)

Prints one line of counts. Exits with status 1 and the reason if a guarantee was violated: an acknowledged
change lost or undone, a batch lost or answered differently from the naive matcher, anything shown to
another tenant, or a process, segment or socket left behind. SIGUSR1 prints the thread stacks.
"""

import argparse
import contextlib
import faulthandler
import itertools
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).parents[2]))  # for `tests.support`, when this is run as a script

import httpx
import numpy as np
from catalogue_model import Answer
from disturber import CHANCES as DISTURBANCES
from disturber import Disturber, small_volume
from killer import COMPILER, COORDINATOR, GATEWAY, MAINTENANCE, RETAINER, TUNER, WORKER, Killer
from load import PATIENCE_S, Load
from outcome import VIOLATIONS_SHOWN, Outcome
from tenant_loads import tenant_loads, total_counts

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.client import session
from pubsub_cluster.shm.segments.owner import list_segments
from pubsub_cluster.system.fault_points import VARIABLE
from tests.support.forking import SERVER_NAME
from tests.support.proxy import Proxy, free_port

SNAPSHOT_AFTER = 50  # changes when idle, ten times as many under load: every few seconds
RESTORES = 4
CHANCES = {WORKER: 12, TUNER: 3, COORDINATOR: 2, RETAINER: 1, MAINTENANCE: 1, COMPILER: 1, GATEWAY: 1}
"""Whom to kill next: twenty minutes reach what is wanted. Starts of the coordinator are killed besides, and
those who do not come by their instant live on."""
ROUND_CHANCES = {MAINTENANCE: 1.0, TUNER: 0.9, RETAINER: 0.6, COMPILER: 0.8, GATEWAY: 0.2}
"""For a total count: each kind's chance to die in a round, before a worker or the coordinator does.
Their restarts overlap."""
ROUNDS_PER_COORDINATOR = 5  # more would wait for the growing delay between a worker's restarts
ROUND_POINT_WAIT_S = 0.5
ROUND_PAUSE_S = 0.12  # of publishers and churners, which leaves the CPUs to the restarts
FROZEN_SHARE = 0.08  # of the children to kill are frozen instead
FROZEN_S_MAX = 3.0  # until the cluster replaces them; above the longest pause
COUNTS_SHOWN = (
    *DISTURBANCES,
    "frozen processes replaced",
    "writes refused on a full volume",
    "durable notifications",
    "live notifications lost and reported",
    "batches answered",
    "shared reads",
    "shared reads refused",
    "events judged",
    "changes acknowledged",
    "changes sent to two runs",
    "batches sent to two runs",
    "batches refused after two deaths",
    "resizes",
    "backups",
    "accounts rotated",
    "long expressions compiled",
    "retained events found",
    "retained events lost, said",
    "retained searches timed out",
    "restores killed",
    "answers in doubt, settled",
    "notifications judged",
    "notifications repeated",
)
START_S_MAX = 300.0  # a first start compiles the kernels
SILENCE_S_MAX = 60.0  # on a busy machine a worker may be silent for long without hanging
PROGRESS_BATCHES = 4  # answered between most kills, so that kills happen under load
HURRY = 0.5  # the share of single kills that do not wait for that
CLIENT_SILENCE_S = 0.5  # before a client probes the cluster; short, so more restarts fit into a run


def endless(draw: random.Random) -> Iterator[list[str]]:
    """Yield the kinds of process to kill, endlessly."""
    while True:
        yield draw.choices(list(CHANCES), list(CHANCES.values()))


def by_counts(
    draw: random.Random, killer: Killer, wanted: dict[str, int] | int, others: Counter[str]
) -> Iterator[list[str]]:
    """Yield the kinds to kill in each round until each count, or the total with `others`, is reached."""
    if isinstance(wanted, int):
        endings = itertools.cycle([[COORDINATOR]] + [[WORKER]] * (ROUNDS_PER_COORDINATOR - 1))
        while killer.kills.total() + others.total() < wanted:
            yield [kind for kind, chance in ROUND_CHANCES.items() if draw.random() < chance] + next(endings)
        return
    while True:
        left = {kind: number - killer.kills[kind] for kind, number in wanted.items()}
        left = {kind: number for kind, number in left.items() if number > 0}
        if not left:
            return
        rest = sum(left.values()) / 20  # the retainer and the maintenance process have no target count
        yield draw.choices([*left, RETAINER, MAINTENANCE], [*left.values(), rest, rest])


def run(
    seed: int,
    seconds: float | None = None,
    kills: dict[str, int] | int | None = None,
    shards: int = 2,
    replicas: int = 1,
    publishers: int = 1,
    churners: int = 1,
    with_resizes: bool = True,
    with_restores: bool = True,
    is_mixed: bool = False,
) -> Outcome:
    """Run a cluster under load with kills, for a time or a count; `is_mixed` adds the other faults."""
    draw = random.Random(seed)
    outcome = Outcome("faults", seed, list(CHANCES), COUNTS_SHOWN)
    begin_s = time.monotonic()
    base = Path(tempfile.mkdtemp(prefix="psc-", dir="/tmp"))
    points_dir = base / "points"
    points_dir.mkdir()
    before = os.environ.get(VARIABLE), session.SILENCE_S
    os.environ[VARIABLE], session.SILENCE_S = str(points_dir), CLIENT_SILENCE_S
    violation = outcome.violations.append
    listen = f"tcp://127.0.0.1:{free_port()}"
    resources = contextlib.ExitStack()
    volume = base / "volume"
    can_fill = resources.enter_context(small_volume(volume))
    proxy = resources.enter_context(contextlib.closing(Proxy(listen)))
    cluster = Cluster(
        volume / "data",
        shards=shards,
        replicas=replicas,
        retune_interval_s=1.0,
        start_timeout_s=300.0,
        snapshot_after=SNAPSHOT_AFTER,
        listen=listen,
        site_credentials=str(base / "site.json"),
        http="127.0.0.1:0",
        worker_silence_s=FROZEN_S_MAX,
    )
    killer = Killer(cluster, points_dir, draw, violation)
    disturber = Disturber(killer, proxy, volume if can_fill else None, seed, violation)
    loads: list[Load] = []
    try:
        cluster.start()
        loads = tenant_loads(cluster, proxy.endpoint, draw, killer.kills, outcome.violations)
        for number, load in enumerate(loads):
            if isinstance(kills, int):
                load.pause_s, killer.point_wait_s = ROUND_PAUSE_S, ROUND_POINT_WAIT_S
            load.was_full_since = disturber.was_full_since
            load.start(publishers, churners, seed + number, with_resizes)
        for load in loads:
            _wait_for_progress(load)
        if is_mixed:
            killer.frozen_share = FROZEN_SHARE
            disturber.start()
        plan = endless(draw) if kills is None else by_counts(draw, killer, kills, disturber.counts)
        _kill_for(plan, killer, loads, draw, None if seconds is None else time.monotonic() + seconds)
        while is_mixed and not (disturber.has_done_each or outcome.violations):
            _wait_for_progress(draw.choice(loads))
        disturber.stop()
        for load in loads:
            _wait_for_progress(load, "notifications")
        httpx.get(
            f"{cluster.started['http']['url']}/healthz", timeout=PATIENCE_S, trust_env=False
        ).raise_for_status()
        for load in loads:
            load.stop()
            load.judge()
            load.retained.settle(after_s=0.0)  # the kills have stopped, and all deaths are counted
            if load.waiting:
                violation(f"{load.waiting} answers could not be judged: some changes were never settled")
        _judge_the_end(loads)
        if with_restores:
            _restore_and_judge(cluster, killer, loads, base / "at_the_end.backup")
        cluster.stop()
        cluster.start()  # acknowledged changes must also survive a clean restart
        _judge_the_end(loads)
    except Exception as error:
        violation(f"the run ended early: {type(error).__name__}: {error}")
    finally:
        disturber.stop()
        for load in loads:
            load.abandon()
        cluster.stop()
        os.environ.pop(VARIABLE)
        if before[0] is not None:
            os.environ[VARIABLE] = before[0]
        session.SILENCE_S = before[1]
    for left in _left_behind(cluster, points_dir):
        violation(f"left behind: {left}")
    outcome.seconds = time.monotonic() - begin_s
    outcome.kills, outcome.named = killer.kills, killer.named
    outcome.counts = total_counts(loads) + disturber.counts
    outcome.counts["frozen processes replaced"] = killer.frozen.total()
    if outcome.violations:
        outcome.print_violations()  # first, because copying may fail
        kept = shutil.copytree(volume, base / "kept", ignore=shutil.ignore_patterns("*.sock"))
        sys.stderr.write(f"the data directory is kept: {kept}\n")
    resources.close()
    if not outcome.violations:
        shutil.rmtree(base, ignore_errors=True)
    return outcome


def _kill_for(
    plan: Iterator[list[str]], killer: Killer, loads: list[Load], draw: random.Random, until_s: float | None
) -> None:
    for kinds in plan:
        if until_s is not None and time.monotonic() >= until_s:
            break
        killed = [kind for kind in kinds if killer.kill(kind)]
        if len(killed) > 1 or (killed and draw.random() >= HURRY):
            _wait_for_progress(draw.choice(loads))
        for load in loads:
            load.judge()
        if len(loads[0].model.violations) >= VIOLATIONS_SHOWN:
            break  # further violations add no information
        time.sleep(draw.random() * 0.1)


def _wait_for_progress(load: Load, counter: str = "batches answered") -> None:
    start = load.counts[counter]
    changes = load.counts["changes acknowledged"]
    deadline_s = time.monotonic() + PATIENCE_S
    while load.counts[counter] < start + PROGRESS_BATCHES or load.counts["changes acknowledged"] == changes:
        if time.monotonic() > deadline_s or len(load.model.violations) >= VIOLATIONS_SHOWN:
            load.model.violation(f"nothing moved for {PATIENCE_S} s")
            raise TimeoutError("the cluster is stuck")
        time.sleep(0.005)
        load.judge()


def _judge_the_end(loads: list[Load]) -> None:
    for load in loads:
        _judge_tenant(load)


def _judge_tenant(load: Load) -> None:
    """Every event of the pool against every subscription, and every id by name."""
    events, model = np.arange(len(load.events)), load.model
    with load.connect(publisher="at the end") as client:
        found = client.publish(load.events, ids=True)
        assert found.offsets is not None and found.handles is not None and found.ids is not None
        model.judge(
            Answer("at the end", "all", events, found.version, found.offsets, found.handles, found.ids, True)
        )
        live, gone = model.live(), model.gone()
        for name, described in zip(live, client.describe_many(live), strict=True):
            if isinstance(described, PubSubError):
                model.violation(f"acknowledged, and lost: {name}: {described}")
        for name, described in zip(gone, client.describe_many(gone), strict=True):
            if not isinstance(described, PubSubError):
                model.violation(f"removed, and there again: {name}: {described}")
        count = len(list(client.subscriptions()))
        if count != len(live):
            model.violation(f"a tenant has {count} subscriptions, {len(live)} are acknowledged")


def _restore_and_judge(cluster: Cluster, killer: Killer, loads: list[Load], path: Path) -> None:
    """Restore the current state repeatedly with a kill each time; nothing may change."""
    for _ in range(RESTORES):
        with cluster.client(timeout_s=PATIENCE_S) as client:
            client.backup(path, full=False)
        loads[0].counts["restores killed"] += killer.restore(path)
        _judge_the_end(loads)


def _left_behind(cluster: Cluster, points_dir: Path) -> list[str]:
    """Return processes, segments and sockets of the cluster that are still there."""
    mark = f"{VARIABLE}={points_dir}".encode()
    deadline_s = time.monotonic() + 5.0
    while True:
        left: list[str] = []
        for entry in Path("/proc").iterdir():
            try:
                if entry.name.isdigit() and mark in (entry / "environ").read_bytes().split(b"\0"):
                    is_server = SERVER_NAME.encode() in (entry / "cmdline").read_bytes()
                    left += [] if is_server else [f"process {entry.name}"]
            except OSError:
                continue
        if "cluster_id" in cluster.started:
            left += [f"segment {name}" for name in list_segments(cluster.started["cluster_id"])]
        left += [f"socket {path}" for path in Path(cluster.data_dir).glob("*.sock")]
        if not left or time.monotonic() > deadline_s:
            return left
        time.sleep(0.05)


def main() -> int:
    """Run from the command line; return the exit status."""
    faulthandler.register(signal.SIGUSR1)  # prints the thread stacks
    parser = argparse.ArgumentParser(description="Inject faults under load; check every answer.")
    parser.add_argument("--minutes", type=float, default=2.0)
    parser.add_argument("--kills", help="a total, or workers,coordinators,tuners: until so many were killed")
    parser.add_argument("--faults", type=int, help="until so many faults of all kinds were injected")
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--shards", type=int, default=2)
    parser.add_argument("--replicas", type=int, default=1)
    options = parser.parse_args()
    seed = options.seed if options.seed is not None else random.randrange(1 << 32)
    kills = options.faults
    if options.kills:
        numbers = [int(number) for number in options.kills.split(",")]
        kills = (
            numbers[0] if len(numbers) == 1 else dict(zip((WORKER, COORDINATOR, TUNER), numbers, strict=True))
        )
    seconds = None if kills else options.minutes * 60.0
    outcome = run(seed, seconds, kills, options.shards, options.replicas, is_mixed=not options.kills)
    print(outcome.line())
    return 1 if outcome.violations else 0


if __name__ == "__main__":
    raise SystemExit(main())
