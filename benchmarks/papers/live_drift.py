"""Measure how a running cluster with default settings adapts to schema drift and then to skew.

    python -m benchmarks.papers.live_drift [--subscriptions 1000000] [--keep]

One client publishes steadily while another replaces every subscription; later the events become skewed.
The cluster gets no tuning request. After each drift, two more clusters start on copies of its data: one
chooses tables from scratch, and one is frozen at the tables from before that drift. The three then take
turns on the same events.

Every reply is checked against the matches at its catalogue version, and a sample of those by brute force.
"""

import contextlib
import multiprocessing
import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.changes.churn import BATCH, BATCHES
from benchmarks.probes import timeline
from benchmarks.probes.open_loop import for_seconds, publish_on_schedule
from benchmarks.probes.timeline import TIMEOUT_S, Phase
from benchmarks.probes.timeline_plot import PLOT, draw
from benchmarks.workloads import live_drift as workload
from pubsub_cluster import Cluster
from pubsub_cluster.client import Client
from pubsub_cluster.coordinator.storage.settings_file import Settings, write_settings
from pubsub_cluster.coordinator.tuning.tuner_state import FIRST_SAMPLES, FIRST_SAMPLES_INTERVAL_S
from pubsub_cluster.papers.bench.cluster_level import (
    LOAD_STEP,
    RETUNE_INTERVAL_S,
    await_generation,
    await_idle,
    expressions,
    raise_first,
)
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    note,
)
from pubsub_cluster.papers.common.workloads.rules import Rules, matching
from pubsub_cluster.tuner.messages import FrozenTable

RATE = 25  # batches a second; low enough for a frozen tuner to keep up
STEADY_S, SETTLE_S, SKEW_S, REFERENCE_S = 6.0, 6.0, 10.0, 2.2
SETTLE_S_MAX = 180.0
PASSES, PASS_S = 7, 0.25
CHECKED = 5  # events with matches, and as many others
LIVE, FRESH, FROZEN = "live cluster", "fresh build", "frozen tuner"
TARGETS = {f"after {drift}: live / fresh": "<= 1.15" for drift in ("schema drift", "skew")}


class Traffic:
    """Publishes one kind of events and keeps the replies for `verify`."""

    def __init__(self, is_skewed: bool) -> None:
        self._events = workload.events(BATCHES * BATCH, is_skewed)
        self.batches = [
            self._events.slice(at, at + BATCH).columns() for at in range(0, BATCHES * BATCH, BATCH)
        ]
        self._replies: dict[tuple[int, int, bytes], Any] = {}

    def _keep(self, number: int, matches: Any) -> None:
        self._replies[number, matches.version, checksums.of_replies([matches]).tobytes()] = matches

    def steady(self, name: str, cluster: Cluster, keep_going: Callable[[], bool]) -> Phase:
        """Publish at the steady rate."""
        with cluster.client(timeout_s=TIMEOUT_S) as client:
            publish = partial(publish_on_schedule, client, self.batches, RATE, keep_going, self._keep)
            phase = timeline.watch(name, cluster, RATE, publish)
        note(f"{name}: {phase.due_s[-1]:.0f} s")
        for at_s, build in phase.builds:
            facts = ("reason", "build_cpu_ms", "table_count", "expected_cost_per_event", "tables_chosen_anew")
            note(f"  {at_s:3.0f} s: " + ", ".join(f"{fact}={build.get(fact)}" for fact in facts))
        return phase

    def worker_us(self, client: Client) -> float:
        """Publish one batch after another; return the worker's CPU time per event."""
        before, keep_going = timeline.reading(client), for_seconds(PASS_S)
        while keep_going():
            for number, batch in enumerate(self.batches):
                self._keep(number, client.publish(batch))
        after = timeline.reading(client)
        return (after["busy_us"] - before["busy_us"]) / (after["events"] - before["events"])

    def fill_sample(self, client: Client) -> None:
        """Publish until a new cluster's tuner has its sample."""
        for number in range(int(TIMEOUT_S / FIRST_SAMPLES_INTERVAL_S)):
            if client.status()["tuner"]["sampled_events"] >= FIRST_SAMPLES:
                return
            client.publish(self.batches[number % BATCHES], answer="counts")
            time.sleep(FIRST_SAMPLES_INTERVAL_S)
        raise TimeoutError("the tuner takes no sample")

    def answers(self, client: Client, rules: Rules, first_handle: int) -> list[Any]:
        """Return each batch's matches in a cluster that holds `rules`, from `first_handle` on."""
        found = [client.publish(batch) for batch in self.batches]
        sums = checksums.of_replies(found)
        picked = np.append(np.flatnonzero(sums)[-CHECKED:], np.arange(CHECKED))
        expected = checksums.of_lists(
            matching(rules, row) + first_handle - 1 for row in self._events.value[picked]
        )
        checksums.compare("against brute force", sums[picked], expected)
        return found

    def verify(self, count: int, *answers: list[Any]) -> None:
        """Check the kept replies, given the `answers` before and after the schema drift."""
        for (number, version, _), matches in self._replies.items():
            steps, within = divmod(version - count, 2 * LOAD_STEP)
            added = min(steps * LOAD_STEP + min(within, LOAD_STEP), count)
            removed = version - count - added
            expected = np.zeros(BATCH, np.int64)
            for known in (one[number] for one in answers):
                is_live = (known.handles > removed) & (known.handles <= count + added)
                event = np.repeat(np.arange(BATCH), known.counts)
                expected += checksums.of_pairs(event[is_live], known.handles[is_live] - 1, BATCH)
            checksums.compare(f"version {version}", checksums.of_replies([matches]), expected)


def send_rules(data_dir: Path, count: int, is_moved: bool) -> None:
    """Subscribe the first rules, or replace them with the moved ones."""
    rules = workload.rules(count, is_moved)
    with Client(data_dir, timeout_s=TIMEOUT_S) as client:
        for first in range(0, count, LOAD_STEP):
            stop = min(first + LOAD_STEP, count)
            items = expressions(rules, first, stop)
            if is_moved:
                raise_first(client.subscribe_many({**item, "id": f"m{item['id']}"} for item in items))
                raise_first(client.unsubscribe_many([str(row + 1) for row in range(first, stop)]))
            else:
                raise_first(client.subscribe_many(items))


def until_settled(client: Client, idle_s: float) -> Callable[[], bool]:
    """Return a condition that holds until the tuner has built nothing for `idle_s`."""
    begin_s = looked_s = busy_s = time.monotonic()

    def keep_going() -> bool:
        nonlocal looked_s, busy_s
        now_s = time.monotonic()
        if now_s - looked_s >= timeline.INTERVAL_S:
            looked_s = now_s
            if client.status()["tuner"]["building"] is not None:
                busy_s = now_s
        return looked_s - busy_s < idle_s and now_s - begin_s < SETTLE_S_MAX

    return keep_going


def frozen_now(client: Client) -> Settings:
    """Return the settings that ``tune freeze`` would store."""
    tables = client.tune_show()["layout"]["tables"]
    return Settings(
        {}, True, tuple(FrozenTable(tuple(one["attributes"]), tuple(one["slices"])) for one in tables)
    )


@contextlib.contextmanager
def copy_of(live: Cluster, settings: Settings) -> Iterator[Cluster]:
    """Run another cluster on a copy of an idle cluster's data."""

    def sockets(folder: str, names: list[str]) -> list[str]:
        return [name for name in names if Path(folder, name).is_socket()]

    copy = Cluster(retune_interval_s=RETUNE_INTERVAL_S)
    shutil.copytree(live.data_dir, copy.data_dir, ignore=sockets, dirs_exist_ok=True)
    write_settings(copy.data_dir, settings)
    with copy:
        yield copy


def compare(report: timeline.Timeline, drift: str, live: Cluster, traffic: Traffic, frozen: Settings) -> None:
    """Measure the live cluster beside a fresh build and a frozen tuner."""
    with contextlib.ExitStack() as stack:
        clients, copies = {LIVE: stack.enter_context(live.client(timeout_s=TIMEOUT_S))}, {}
        for name, settings in ((FRESH, Settings()), (FROZEN, frozen)):
            await_idle(clients[LIVE])
            copies[name] = stack.enter_context(copy_of(live, settings))
            clients[name] = stack.enter_context(copies[name].client(timeout_s=TIMEOUT_S))
        for name in copies:
            await_idle(clients[name])
            traffic.fill_sample(clients[name])
            await_generation(clients[name])
        assert clients[FRESH].tune_show()["layout"]["tables_chosen_anew"], "the fresh build is not fresh"
        for name, client in clients.items():
            await_idle(client)
            report.add(f"after {drift}: tables, {name}", "", client.tune_show()["layout"]["table_count"])
        for name, copy in copies.items():
            report.phases[-1].references[name] = traffic.steady(name, copy, for_seconds(REFERENCE_S))
        took_us = alternate({name: partial(traffic.worker_us, one) for name, one in clients.items()}, PASSES)
        for name, values in took_us.items():
            report.add(f"after {drift}: {name}", "µs/event", *values)
        report.add_ratio(f"after {drift}: live / fresh", took_us[LIVE], took_us[FRESH])
        unplotted = clients[LIVE].status()["generation"] - report.phases[-1].readings[-1]["generation"]
        report.add(f"after {drift}: builds during the comparison", "", unplotted)


def measure(count: int) -> timeline.Timeline:
    """Run both drifts on `count` subscriptions."""
    report = timeline.Timeline("LIVE-DRIFT", count, workload.SEED, TARGETS)
    uniform, skewed = Traffic(is_skewed=False), Traffic(is_skewed=True)
    moved = workload.rules(count, is_moved=True)
    with Cluster() as live, live.client(timeout_s=TIMEOUT_S) as client:
        uniform.fill_sample(client)
        send_rules(live.data_dir, count, is_moved=False)
        old = uniform.answers(client, workload.rules(count, is_moved=False), 1)
        await_idle(client)
        report.add_phase(uniform.steady("before", live, for_seconds(STEADY_S)))

        frozen = frozen_now(client)
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            replacing = process.submit(send_rules, live.data_dir, count, is_moved=True)
            report.add_phase(uniform.steady("schema drift", live, lambda: not replacing.done()))
            replacing.result()
        report.add("time to replace all subscriptions", "s", report.phases[-1].due_s[-1])
        report.add_phase(uniform.steady("settling", live, until_settled(client, SETTLE_S)))
        compare(report, "schema drift", live, uniform, frozen)
        uniform.verify(count, old, uniform.answers(client, moved, count + 1))

        frozen = frozen_now(client)
        report.add_phase(skewed.steady("skew", live, until_settled(client, SKEW_S)))
        report.add(
            "time to the last build after skew",
            "s",
            max((at_s for at_s, _ in report.phases[-1].builds), default=np.inf),
        )
        compare(report, "skew", live, skewed, frozen)
        skewed.verify(count, skewed.answers(client, moved, count + 1))
    return report


@benchmark("live_drift", PLOT, subscriptions=1_000_000)
def main(options: Options) -> Iterator[Results]:
    """Measure, and plot if asked to."""
    report = measure(options.subscriptions)
    yield report
    if options.plot:
        draw(report, options.plot)


if __name__ == "__main__":
    raise SystemExit(main())
