"""Measure bulk loading, and matching while subscriptions are added and removed.

    python -m benchmarks.changes.churn [--subscriptions 1000000] [--rate 20500] [--keep]

Uses real clients and a two-worker cluster. The base catalogue is loaded with ``pubsub-cluster load`` and
timed until it is indexed. Throughput is the median of alternating passes with and without durable changes
at a fixed rate. Latency is measured at half the undisturbed throughput: under bulk and single changes,
under single changes alone (with `benchmarks.probes.disk` as the control), and during swaps, delta merges and
resizes (`benchmarks.changes.pauses`).

Every reply is checked: exactly for the base catalogue, and against an upper bound for the changing
subscriptions. ``--keep`` records the results in ``benchmarks/results/churn.csv``.
"""

import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import orjson

from benchmarks.changes import pauses
from benchmarks.changes.changers import (
    LIVE_STEPS,
    POOL,
    SINGLES_PER_SECOND,
    STEPS_PER_SECOND,
    Changer,
    Changers,
    pool,
)
from benchmarks.probes import disk
from benchmarks.probes.open_loop import for_seconds, publish_on_schedule
from pubsub_cluster import Cluster
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.client import Client
from pubsub_cluster.papers.bench.cluster_level import (
    IN_FLIGHT,
    RETUNE_INTERVAL_S,
    await_generation,
    await_idle,
    expressions,
    sample_and_build,
)
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.child import child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, timed
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
)
from pubsub_cluster.papers.common.workloads.rules import Rules, matching

RATE = 20_500  # slightly above the target, because the achieved rate is a little lower
"""Insertions per second, and as many removals, over all clients."""
CLIENTS = 2
"""Each waits for its replies, so one alone would leave the cluster idle."""
BATCH, BATCHES, CHECKED = 1_000, 10, 100
ROUNDS = 4
SINGLES_TIMES = 3  # single changes run longer, to have enough samples for a p99
LOAD_TIMEOUT_S = 600
SEED = 1
TARGETS = {
    "insertions": ">= 20,000",
    "removals": ">= 20,000",
    "events beside changes, share of quiet": ">= 0.5",
    "worker time beside changes / quiet": "<= 1.3",
    "single subscribe, p99 at half load": "<= 15",
    "load from a file, durable and in a generation": "<= 25",
    **pauses.TARGETS,
}


class Publisher:
    """Publishes a fixed list of batches and verifies the replies.

    Parameters
    ----------
    client : Client
    cluster : Cluster
    batches : list
        Columns of the batches.
    base : list of int64[BATCH]
        Checksum of each event among the first `base_size` handles.
    most : list of int64[BATCH]
        The upper bound on matches of temporary subscriptions.
    base_size : int
    """

    def __init__(
        self,
        client: Client,
        cluster: Cluster,
        batches: list[Any],
        base: list[I8],
        most: list[I8],
        base_size: int,
    ) -> None:
        self._client = client
        self._batches = batches
        self._base, self._most = base, most
        self._base_size = base_size
        self._cluster = cluster

    def full_speed(self, seconds: float) -> tuple[float, float]:
        """Publish for `seconds`; return events per second and the workers' microseconds per event."""
        workers: Any = self._cluster.pids()["workers"]
        watch = Stopwatch(*workers)

        def batches() -> Iterator[Any]:
            number = 0
            while watch.wall_s() < seconds:
                yield self._batches[number % BATCHES]
                number += 1

        count = 0
        for matches in self._client.publish_stream(batches(), in_flight=IN_FLIGHT):
            self.check(count % BATCHES, matches)
            count += 1
        return count * BATCH / watch.wall_s(), 1e6 * watch.cpu_s() / (count * BATCH)

    def on_schedule(self, rate: float, keep_going: Callable[[], bool]) -> I8:
        """Publish `rate` batches a second; see `publish_on_schedule`."""
        return publish_on_schedule(self._client, self._batches, rate, keep_going, self.check)

    def check_base_alone(self) -> None:
        """Raise `WrongAnswer` if anything but the base catalogue matches."""
        replies = map(self._client.publish, self._batches)
        checksums.compare("after the changes", checksums.of_replies(replies), np.concatenate(self._base))

    def check(self, number: int, matches: Any) -> None:
        """Compare a batch's matches.

        Raises
        ------
        WrongAnswer
        """
        event = np.repeat(np.arange(BATCH), matches.counts)
        in_base = matches.handles <= self._base_size
        sums = checksums.of_pairs(event[in_base], matches.handles[in_base] - 1, BATCH)
        checksums.compare(f"batch {number}", sums, self._base[number])
        if (matches.counts - checksums.match_counts(sums) > self._most[number]).any():
            raise WrongAnswer(f"batch {number}: more matches than the temporary subscriptions allow")


def load(cluster: Cluster, client: Client, rules: Rules, results: Results) -> None:
    """Time ``pubsub-cluster load`` until the rules are durable, and until they are indexed."""
    with tempfile.NamedTemporaryFile(suffix=".ndjson") as file:
        for item in expressions(rules, 0, rules.size):
            file.write(orjson.dumps(item) + b"\n")
        file.flush()
        command = [sys.executable, "-m", "pubsub_cluster.cli", "load", file.name, "--json"]
        command += ["--data", str(cluster.data_dir), "--timeout", "60"]
        watch = Stopwatch()
        done = subprocess.run(command, check=True, capture_output=True, timeout=LOAD_TIMEOUT_S)
        results.add("load from a file, durable", "s", watch.wall_s())
        assert orjson.loads(done.stdout)["loaded"] == rules.size, done.stdout[:400]
        if client.status()["delta_rows"]:
            await_generation(client)
        results.add("load from a file, durable and in a generation", "s", watch.wall_s())


@contextlib.contextmanager
def loaded_cluster(results: Results, rate: int) -> Iterator[tuple[Cluster, Client, Publisher]]:
    """Run a cluster that has indexed the workload of `results`, and add the load times to them."""
    workload = results.workload
    made = WORKLOADS[workload].make(subscriptions=results.subscriptions, seed=SEED)
    rules, events = made.rules(), made.events(BATCHES * BATCH)
    slices = [events.slice(first, first + BATCH) for first in range(0, events.size, BATCH)]
    batches = [events.columns() for events in slices]
    extra = pool(workload, SEED)
    # The most live copies of one pooled subscription: those of the bulk clients, and one single change.
    copies = CLIENTS * -(-(LIVE_STEPS + 1) * (rate // CLIENTS // STEPS_PER_SECOND) // POOL) + 1
    most = [np.array([copies * len(matching(extra, row)) for row in one.value], np.int64) for one in slices]
    with (
        Cluster(shards=1, replicas=2, retune_interval_s=RETUNE_INTERVAL_S) as cluster,
        cluster.client(timeout_s=60.0) as client,
    ):
        client.publish(batches[0])
        load(cluster, client, rules, results)
        sample_and_build(client, slices)
        await_idle(client)
        base = [checksums.of_replies([client.publish(columns)]) for columns in batches]
        checksums.confirm(base[0], rules, slices[0], CHECKED)
        publisher = Publisher(client, cluster, batches, base, most, rules.size)
        yield cluster, client, publisher
        publisher.check_base_alone()


def measure(results: Results, rate: int, seconds: float) -> None:
    """Measure a workload of conjunctions."""
    with loaded_cluster(results, rate) as (cluster, client, publisher):
        source = str(cluster.data_dir), results.workload, SEED
        tasks = [Changer(*source, rate // CLIENTS, f"c{number}.") for number in range(CLIENTS)]
        with contextlib.ExitStack() as stack:
            changers = Changers(stack, [*tasks, Changer(*source, 0)])
            batch_rate = _at_full_speed(results, client, publisher, changers, seconds) / 2 / BATCH
            await_idle(client)
            with changers.running("many"):
                results.add("coordinator, time of an insertion or removal", "us", _change_us(client, seconds))
            await_idle(client)
            with changers.running() as changes:
                took_us = publisher.on_schedule(batch_rate, for_seconds(seconds))
            _add_percentiles(results, "batch, {} at half load beside changes", took_us / 1e6)
            _add_percentiles(results, "single subscribe, {} at half load beside changes", changes["single_s"])
            await_idle(client)
            with disk.watching(str(cluster.data_dir), SINGLES_PER_SECOND) as probe:
                with changers.running("single") as changes:
                    publisher.on_schedule(batch_rate, for_seconds(SINGLES_TIMES * seconds))
                _add_percentiles(results, "single subscribe, {} at half load", changes["single_s"])
                _add_percentiles(results, "disk sync, {} at half load", probe.took_s())
        with child_process(pauses.operate, *source) as operator:
            pauses.measure_pauses(results, client, publisher, BATCH, operator)


def _change_us(client: Client, seconds: float) -> float:
    """Return the coordinator's CPU time per change."""
    status = client.status()
    cpu_s = timed(lambda: time.sleep(seconds), status["pid"]).cpu_s
    changes: int = client.status()["counters"]["changes_applied"] - status["counters"]["changes_applied"]
    return 1e6 * cpu_s / changes


def _at_full_speed(
    results: Results, client: Client, publisher: Publisher, changers: Changers, seconds: float
) -> float:
    """Alternate publishing without and with bulk changes; return the events per second without."""

    def quiet() -> tuple[float, float]:
        await_idle(client)
        return publisher.full_speed(seconds)

    def busy() -> tuple[float, float]:
        with changers.running("many") as changes:
            speed = publisher.full_speed(seconds)
        results.add("insertions", "/s", changes["inserted"])
        results.add("removals", "/s", changes["removed"])
        return speed

    publisher.full_speed(1.0)
    speeds = alternate({"quiet": quiet, "busy": busy}, ROUNDS)
    (quiet_rate, quiet_us), (busy_rate, busy_us) = (zip(*rounds, strict=True) for rounds in speeds.values())
    results.add("events, quiet", "events/s", *quiet_rate)
    results.add("events beside changes", "events/s", *busy_rate)
    results.add_ratio("events beside changes, share of quiet", busy_rate, quiet_rate)
    results.add_ratio("worker time beside changes / quiet", busy_us, quiet_us)
    return float(statistics.median(quiet_rate))


def _add_percentiles(results: Results, figure: str, took_s: Any) -> None:
    for name, percent in (("p50", 50), ("p99", 99), ("longest", 100)):
        results.add(figure.format(name), "ms", 1e3 * float(np.percentile(took_s, percent)))


@benchmark("churn", workload="W0", subscriptions=1_000_000, rate=RATE, seconds=10.0)
def main(options: Options) -> Iterator[Results]:
    """Measure one workload."""
    targets = TARGETS if options.subscriptions >= 1_000_000 else {}
    results = Results(options.workload, options.subscriptions, SEED, targets)
    measure(results, options.rate, options.seconds)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
