"""Measure a cluster through a client: batch throughput, single-event latency and total memory.

Subscriptions are added durably as JSON expressions and then indexed. Publishing alternates with one bare
kernel per worker, and the ratio is taken per round. Single events follow a fixed schedule, and latency
counts from the scheduled time to avoid coordinated omission.
"""

import contextlib
import ctypes
import gc
import itertools
import os
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import psutil

from pubsub_cluster import Cluster
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.client.operations.calls import PENDING_MAX
from pubsub_cluster.papers.bench.levels import ParallelKernels
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.passes import Answer, Run, ratio, time_passes
from pubsub_cluster.papers.common.workloads.rules import Events, Rules
from pubsub_cluster.shm.segments.owner import list_segments
from pubsub_cluster.system.compiling import wait_for_kernels_at_start

_PR_SET_TIMERSLACK, _PR_GET_TIMERSLACK = 29, 30
SHM = Path("/dev/shm")
IN_FLIGHT = 64
"""Batches in flight: enough to keep two full tasks of eight batches queued at each of two workers."""
SINGLES_IN_FLIGHT = 64
SINGLE_RATE = 1_000
SINGLE_SECONDS = 5.0
START_S = 0.01
READY_WAIT_S_MAX = 600.0
LOAD_STEP = 20_000
PASS_REPEATS = 100
"""Repeats of all batches in a cluster's pass, so that filling and draining the pipeline is negligible."""
SAMPLED_EVENTS_MIN, SAMPLE_TURNS_MAX, SAMPLE_WAIT_S = 1_000, 200, 0.3
"""The tuner must have sampled this many events before the timed layout is built."""
RETUNE_INTERVAL_S = 3_600.0
"""Prevents periodic rebuilds during a measurement."""


def expressions(rules: Rules, first: int, stop: int) -> Iterator[dict[str, Any]]:
    """Yield subscriptions [first, stop) in JSON form; conjunctions only."""
    assert rules.clauses_each == 1
    start = rules.start[first : stop + 1].tolist()
    mine = rules.literal[start[0] : start[-1]]
    atoms = {number: atom(rules, number) for number in np.unique(mine).tolist()}
    literal = mine.tolist()
    for row, (begin, end) in enumerate(itertools.pairwise(start), first + 1):
        parts = [atoms[number] for number in literal[begin - start[0] : end - start[0]]]
        yield {"id": str(row), "expr": {"and": parts}}


def raise_first(results: Iterable[Any]) -> None:
    """Raise the first error among the results of a bulk change."""
    for result in results:
        if isinstance(result, PubSubError):
            raise result


def subscribe_rules(matcher: Any, rules: Rules, first: int = 0) -> None:
    """Add the rules from `first` on to a client or an `Engine`."""
    for start in range(first, rules.size, LOAD_STEP):
        raise_first(matcher.subscribe_many(expressions(rules, start, min(start + LOAD_STEP, rules.size))))


def atom(rules: Rules, predicate: int) -> dict[str, Any]:
    """Return a predicate in the JSON form of expressions."""
    domain = rules.domains[int(rules.attribute[predicate])]
    member = rules.member[rules.member_start[predicate] : rules.member_start[predicate + 1]].tolist()
    if member:
        operator = "not in" if rules.except_[predicate] else "in"
        return {"attr": domain.name, "op": operator, "value": [domain.value(value) for value in member]}
    lo, hi = domain.value(int(rules.lo[predicate])), domain.value(int(rules.hi[predicate]))
    if lo == hi:
        return {"attr": domain.name, "op": "=", "value": lo}
    return {"attr": domain.name, "op": "between", "lo": lo, "hi": hi}


class ClusterRun:
    """Publishes column batches through a client and collects the replies."""

    def __init__(self, client: Any, batches: list[Events]) -> None:
        self._client = client
        self._batches = [events.columns() for events in batches]

    def run(self) -> Answer:
        """Publish all batches."""
        replies = list(self._client.publish_stream(self._batches, in_flight=IN_FLIGHT))
        return lambda: checksums.of_replies(replies)


class SinglesRun:
    """Publishes single events through a client, with many in flight."""

    def __init__(self, client: Any, events: Events) -> None:
        self._client = client
        self._events = [[event] for event in events.dictionaries()]

    def run(self) -> Answer:
        """Publish all events, one per batch."""
        replies = list(self._client.publish_stream(self._events, in_flight=SINGLES_IN_FLIGHT))
        return lambda: checksums.of_replies(replies)


def run_cluster(
    rules: Rules,
    batches: list[Events],
    kernel: Run,
    sums: I8,
    *,
    shards: int,
    replicas: int,
    passes: int,
    note: Callable[[str], None] = lambda _: None,
) -> dict[str, Any]:
    """Measure a cluster that holds `rules`; return figures.

    Parameters
    ----------
    rules : Rules
    batches : list of Events
        What is published; all events of the workload.
    kernel : Run
        The kernel on the same batches: as many at once as there are workers, for the ratio.
    sums : int64[n]
        Expected checksum of each event.
    shards, replicas, passes : int
    note : callable
    """
    wait_for_kernels_at_start()
    workers = shards * replicas
    with (
        contextlib.closing(ParallelKernels(kernel, workers, PASS_REPEATS)) as kernels,
        Cluster(shards=shards, replicas=replicas, retune_interval_s=RETUNE_INTERVAL_S) as cluster,
        cluster.client(timeout_s=120.0) as client,
    ):
        client.publish(batches[0].slice(0, 8).columns())
        empty_bytes = memory_bytes(cluster)
        watch = Stopwatch()
        subscribe_rules(client, rules)
        load_s = watch.wall_s()
        build_s = sample_and_build(client, batches)
        note(f"cluster: generation built in {build_s:.1f} s, timing")
        name = f"cluster, {shards} x {replicas}"
        await_idle(client)
        runs: dict[str, Run] = {"kernels": kernels, name: ClusterRun(client, batches * PASS_REPEATS)}
        expected = {"kernels": np.tile(sums, workers * PASS_REPEATS), name: np.tile(sums, PASS_REPEATS)}
        timings = time_passes(runs, expected, passes)
        found = ratio(timings["kernels"], timings[name])
        single_events = batches[0].slice(0, min(batches[0].size, 1_000))
        single_sums = {"singles": sums[: single_events.size]}
        singles = time_passes({"singles": SinglesRun(client, single_events)}, single_sums, passes)
        latency_us = [
            np.percentile(latencies(client, batches[0], sums, SINGLE_RATE, SINGLE_SECONDS), (50, 99))
            for _ in range(passes)
        ]
        await_idle(client)
        used = memory_bytes(cluster) - empty_bytes
        return {
            "shards": shards,
            "replicas": replicas,
            "load_per_second": rules.size / load_s,
            "generation_s": build_s,
            "us_per_event": timings[name].median,
            "us_per_event_spread": timings[name].spread,
            "events_per_second": 1e6 / timings[name].median,
            "kernels_events_per_second": 1e6 / timings["kernels"].median,
            "share_of_kernels": 1.0 / found[0],
            "share_of_kernels_spread": [1.0 / found[2], 1.0 / found[1]],
            "single_events_per_second": 1e6 / singles["singles"].median,
            "events_per_second_spread": timings[name].rate_spread,
            "kernels_events_per_second_spread": timings["kernels"].rate_spread,
            "single_events_per_second_spread": singles["singles"].rate_spread,
            "single_rate": SINGLE_RATE,
            **_latency_figures(np.array(latency_us)),
            "bytes_per_subscription": used / rules.size,
        }


def _latency_figures(us: Any) -> dict[str, Any]:
    """Return the median over the passes, and the range, of float64[passes, 2]: p50 and p99."""
    return {
        key: value
        for name, one in zip(("single_p50_us", "single_p99_us"), us.T, strict=True)
        for key, value in (
            (name, float(np.median(one))),
            (f"{name}_spread", [float(one.min()), float(one.max())]),
        )
    }


def sample_and_build(client: Any, batches: list[Events]) -> float:
    """Publish until the tuner has a sample, then index all subscriptions; return the build's seconds."""
    enough = min(SAMPLED_EVENTS_MIN, sum(batch.size for batch in batches))
    for turn in range(SAMPLE_TURNS_MAX):
        client.publish(batches[turn % len(batches)].columns(), answer="counts")
        time.sleep(SAMPLE_WAIT_S)
        if client.status()["tuner"]["sampled_events"] >= enough:
            return await_generation(client)
    raise TimeoutError(f"the tuner has not sampled {enough} events")


def await_generation(client: Any) -> float:
    """Ask for a generation and wait until it holds everything; return the seconds."""
    watch = Stopwatch()
    generation = client.status()["generation"]
    client.tune_now()
    while watch.wall_s() < READY_WAIT_S_MAX:
        status = client.status()
        if status["generation"] != generation and not status["delta_rows"]:
            return watch.wall_s()
        time.sleep(0.05)
    raise TimeoutError(f"no generation holds all subscriptions after {READY_WAIT_S_MAX} s")


def index_for_timing(client: Any) -> None:
    """Index all subscriptions from the tuner's current sample, and stop periodic rebuilds."""
    client.tune_set("retune_interval_s", RETUNE_INTERVAL_S)
    await_idle(client)
    await_generation(client)
    await_idle(client)


def await_idle(client: Any) -> None:
    """Wait until a cluster has no background work."""
    watch = Stopwatch()
    while is_busy(client.status()) and watch.wall_s() < READY_WAIT_S_MAX:
        time.sleep(0.05)


def is_busy(status: dict[str, Any]) -> bool:
    """Return whether a layout build, catalogue compaction or snapshot is running."""
    durable, epochs = status["durable"], status["epochs"]
    return status["tuner"]["building"] is not None or durable["working_on"] is not None or epochs["busy"]


def latencies(client: Any, events: Events, sums: I8, rate: float, seconds: float) -> Any:
    """Send single events on a schedule; return microseconds from each due time to its reply.

    The loop is open: each event is sent when it is due, however many are unanswered.

    Parameters
    ----------
    client : Client
    events : Events
        Sent cyclically.
    sums : int64[n]
        Expected checksum of each event.
    rate, seconds : float
        Events per second, and for how long.
    """
    singles = [[event] for event in events.dictionaries()]
    total = int(rate * seconds)
    sent: list[Any] = []
    with punctual():
        start = time.monotonic() + START_S
        while len(sent) < total:
            now = time.monotonic()
            while len(sent) < total and start + len(sent) / rate <= now:
                sent.append(client.publish_soon(singles[len(sent) % len(singles)]))
            client.receive(start + len(sent) / rate - now)
        while not all(
            pending.done for pending in sent[-PENDING_MAX:]
        ):  # decoding a reply would delay the rest
            client.receive(1.0)
    replies = [pending.result() for pending in sent]
    checksums.compare("single events", checksums.of_replies(replies), np.resize(sums[: len(singles)], total))
    found = np.empty(total)
    for number, pending in enumerate(sent):
        found[number] = (pending.answered_at_s - start - number / rate) * 1e6
    return found


@contextlib.contextmanager
def punctual() -> Iterator[None]:
    """Keep the sender's own delays out of latencies: its timer slack and its garbage collection."""
    libc = ctypes.CDLL(None)
    slack_ns = libc.prctl(_PR_GET_TIMERSLACK, 0, 0, 0, 0)
    libc.prctl(_PR_SET_TIMERSLACK, 1, 0, 0, 0)
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        libc.prctl(_PR_SET_TIMERSLACK, slack_ns, 0, 0, 0)


def memory_bytes(cluster: Cluster) -> int:
    """Return what a cluster occupies: its processes' share of anonymous memory, and its segments once.

    Pages of files (programs, libraries, the change log) are the system's page cache and are not counted.
    Unlinked segments that are still mapped are counted.
    """
    return sum(memory_parts(cluster).values())


def memory_parts(cluster: Cluster) -> dict[str, int]:
    """Return what makes up `memory_bytes`: ``segments``, ``coordinator``, ``tuner`` and the workers."""
    with cluster.client() as client:
        status = client.status()
    names = list_segments(status["cluster_id"])
    parts = {"segments": sum(os.stat(SHM / name).st_blocks * 512 for name in names)}
    pids = {"coordinator": status["pid"], "tuner": status["tuner"]["pid"]}
    pids |= {f"worker {worker['worker']}": worker["pid"] for worker in status["workers"]}
    for process, pid in pids.items():
        if pid is not None:
            maps = psutil.Process(pid).memory_maps(grouped=False)
            parts[process] = sum(
                entry.pss if _is_unlinked_segment(entry.path) else entry.anonymous + entry.swap
                for entry in maps
            )
    return parts


def _is_unlinked_segment(path: str) -> bool:
    return path.startswith(str(SHM)) and path.endswith("(deleted)")
