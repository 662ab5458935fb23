"""Compare one worker, two replicas and two shards, and estimate how many workers the coordinator can feed.

One cluster with a fixed index is resized from each division to the next. A blocking caller waits for each
batch, and a streaming one keeps several in flight. The estimate needs no more cores than two, because it
follows from CPU time: however many workers there are, the coordinator's busiest thread sees every event.
"""

import contextlib
import gc
import itertools
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, TypeVar

import numpy as np
import orjson

from benchmarks.service.oracle import Oracle
from benchmarks.service.sites import SITES, Site
from benchmarks.workloads.marketplace import Event
from pubsub_cluster import Client, Cluster, QueueItem
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.bench import cluster_level
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, wait_until_idle
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark, note, option

T = TypeVar("T")
CSV = "division"
DIVISIONS = {"one worker": (1, 1), "two replicas": (1, 2), "two shards": (2, 1)}
ESTIMATED_FROM = "two replicas"
# By site and batch size, the events of one measurement: enough for some tenths of a second.
EVENT_COUNTS = {
    "price-alerts": {1: 500, 100: 24_000, 1_000: 96_000},
    "marketplace": {1: 500, 100: 4_000, 1_000: 12_000},
}
DISTINCT_EVENTS, ORACLE_EVENTS, IN_FLIGHT = 4_000, 50, 8
QUEUE, QUEUE_EVENTS, QUEUE_BATCH_EVENTS, RECEIVE_MAX = "mail", 2_000, 100, 1_000
WORKERS, LOOP, LIMIT, FED = "workers' CPU", "loop's CPU", "estimated limit", "workers at the limit"
TIMEOUT_S = 600.0


class Cost(NamedTuple):
    """Microseconds per event: by the clock, and of CPU time. `serial_us` is the busiest thread's."""

    wall_us: float
    workers_us: float
    loop_us: float
    serial_us: float


def batches_of(events: list[Event], size: int) -> list[bytes]:
    """Return the events as batches of JSON lines."""
    return [b"\n".join(map(orjson.dumps, events[at : at + size])) for at in range(0, len(events), size)]


def thread_times_s(pid: int) -> dict[int, float]:
    """Return the CPU time of each thread; the main thread has the id of the process."""
    times_s = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # it has ended
            times_s[int(task.name)] = int((task / "schedstat").read_text().split()[0]) / 1e9
    return times_s


def load(client: Client, site: Site, rule_count: int, seed: int) -> tuple[list[Event], I8]:
    """Subscribe and index a site's rules; return its events, and the checksums of their matches."""
    rng, oracle = Random(seed), Oracle(site)

    def rules() -> Iterator[dict[str, Any]]:
        for user in map(str, range(rule_count)):
            oracle.put(user, form := site.form(rng, rule_count))
            yield {"id": user, "owner": user, "expr": form.expression()}

    cluster_level.raise_first(client.subscribe_stream(rules(), retained=0))
    cluster_level.await_idle(client)
    events = [site.event(rng, rule_count) for _ in range(DISTINCT_EVENTS)]
    samples = itertools.islice(itertools.cycle(batches_of(events, 500)), cluster_level.SAMPLE_TURNS_MAX)
    for batch in samples:
        client.publish(batch, answer="none")
        time.sleep(cluster_level.SAMPLE_WAIT_S)
        if client.status()["tuner"]["sampled_events"] >= cluster_level.SAMPLED_EVENTS_MIN:
            break
    cluster_level.index_for_timing(client)
    matches = client.publish(events, ids=True)
    for at, event in enumerate(events[:ORACLE_EVENTS]):
        oracle.check(event, matches.ids_of(at))
    return events, checksums.of_replies([matches])


class Trial:
    """A loaded cluster. Each timed answer must equal the first, of which the oracle has checked a part."""

    def __init__(self, cluster: Cluster, client: Client, events: list[Event], sums: I8) -> None:
        self._cluster, self._client, self._events, self._sums = cluster, client, events, sums
        self._keys = itertools.count()

    def measure(self, shards: int, replicas: int, event_counts: dict[int, int]) -> dict[str, Cost]:
        """Resize the cluster, and return the cost of each case."""
        self._client.resize(shards, replicas, timeout_s=TIMEOUT_S)
        self._publish(1_000, DISTINCT_EVENTS, is_streamed=True)
        # After its first batch, a worker reads all rules for its report on costs.
        wait_until_idle(self._client.status()["pid"], window_s=0.5)
        costs = {
            f"batches of {size:,}, {way}": self._publish(size, count, is_streamed=way == "streamed")
            for size, count in event_counts.items()
            for way in ("blocking", "streamed")
        }
        return costs | {f"batches of {QUEUE_BATCH_EVENTS}, streamed to a keyed queue": self._deliver()}

    def _publish(self, size: int, event_count: int, is_streamed: bool) -> Cost:
        batches = itertools.islice(itertools.cycle(batches_of(self._events, size)), event_count // size)
        client = self._client
        replies = (
            client.publish_stream(batches, in_flight=IN_FLIGHT)
            if is_streamed
            else map(client.publish, batches)
        )
        cost, answers = self._cost(lambda: list(replies), event_count)
        checksums.compare(
            f"batches of {size}", checksums.of_replies(answers), np.resize(self._sums, event_count)
        )
        return cost

    def _deliver(self) -> Cost:
        events = [event | {"id": next(self._keys)} for event in self._events[:QUEUE_EVENTS]]
        client, batches = self._client, batches_of(events, QUEUE_BATCH_EVENTS)

        def deliver() -> int:
            list(client.publish_stream(iter(batches), in_flight=IN_FLIGHT, answer="none"))
            count = 0
            items: list[QueueItem] = []
            while items := client.queue_receive(QUEUE, max=RECEIVE_MAX, wait_s=0, ack=items):
                count += len(items)
            return count

        client.queue_put(QUEUE, key="id")
        cost, count = self._cost(deliver, QUEUE_EVENTS)
        client.queue_delete(QUEUE)
        if count != (expected := checksums.match_counts(self._sums[:QUEUE_EVENTS]).sum()):
            raise checksums.WrongAnswer(f"the queue delivered {count:,} notifications, and not {expected:,}")
        return cost

    def _cost(self, work: Callable[[], T], event_count: int) -> tuple[Cost, T]:
        pids: dict[str, Any] = self._cluster.pids()
        before, watch = thread_times_s(pids["coordinator"]), Stopwatch(*pids["workers"])
        result = work()
        wall_s, workers_s = watch.wall_s(), watch.cpu_s()
        spent = {one: now - before.get(one, 0) for one, now in thread_times_s(pids["coordinator"]).items()}
        seconds = wall_s, workers_s, spent[pids["coordinator"]], max(spent.values())
        return Cost(*(1e6 * one / event_count for one in seconds)), result


def summarise(results: Results, rounds: dict[str, list[dict[str, Cost]]]) -> None:
    """Add each division's time by the clock, and the estimate for the cases with batches in flight."""
    for division, costs in rounds.items():
        for case in costs[0]:
            results.add(f"{case}: {division}", "us per event", *(one[case].wall_us for one in costs))
    for costs_of_round in rounds[ESTIMATED_FROM]:
        for case, cost in costs_of_round.items():
            if "streamed" in case:
                results.add(f"{case}: {WORKERS}", "us per event", cost.workers_us)
                results.add(f"{case}: {LOOP}", "us per event", cost.loop_us)
                results.add(f"{case}: {LIMIT}", "events/s", 1e6 / cost.serial_us)
                results.add(f"{case}: {FED}", "", cost.workers_us / cost.serial_us)


@benchmark(
    CSV,
    option("--sites", nargs="+", choices=EVENT_COUNTS, default=list(EVENT_COUNTS)),
    subscriptions=1_000_000,
    rounds=3,
    seed=1,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each site on a cluster of its own."""
    for name in options.sites:
        with Cluster() as cluster, cluster.client(timeout_s=TIMEOUT_S) as client:
            watch = Stopwatch()
            gc.disable()  # it would walk the oracle's forms again and again
            try:
                trial = Trial(
                    cluster, client, *load(client, SITES[name], options.subscriptions, options.seed)
                )
            finally:
                gc.enable()
            gc.collect()
            note(f"{name}: loaded and indexed in {watch.wall_s():.0f} s")
            calls = {
                one: partial(trial.measure, *shape, EVENT_COUNTS[name]) for one, shape in DIVISIONS.items()
            }
            rounds = alternate(calls, options.rounds)
        summarise(results := Results(name, options.subscriptions, options.seed), rounds)
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
