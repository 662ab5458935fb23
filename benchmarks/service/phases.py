"""One run of one site, through the public API. It reads a JSON `TrafficPlan` and writes a line per phase."""

import contextlib
import gc
import json
import multiprocessing
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from itertools import islice
from random import Random

from benchmarks.probes.disk_probe import bare_syncs_s
from benchmarks.service.meter import Figures, Meter
from benchmarks.service.oracle import Oracle
from benchmarks.service.sites import SITES, Form
from benchmarks.service.traffic import QUEUE, RECEIVE_MAX, Traffic, TrafficPlan, prepare, sleep_until
from benchmarks.workloads.marketplace import Event
from pubsub_cluster import Cluster
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, wait_until_idle

PAGE_RULES = 10_000
BATCH_EVENTS, WARM_UP_EVENTS, TIMED_EVENTS = 500, 2_000, 5_000
CHECKED_EVENTS, CHECKED_EDITS = 200, 50
CONNECT_S, POLL_S, AFTER_SWAP_S = 0.5, 0.5, 3.0
UNINDEXED_SHARE_MAX, BUILD_START_S_MAX, WAIT_S_MAX = 0.01, 15.0, 1_800.0
SECONDS_PER_TRICKLED_EVENT = 3  # of the other phases, so that the ratio to `steady` keeps its meaning
GAP_S_MIN, GAP_S_SPREAD = 1.05, 0.8


def percentiles(what: str, seconds: list[float]) -> Figures:
    """Return the median, the 99th percentile and the maximum; nothing if there are no values."""
    ordered = sorted(seconds)
    shares = {"p50": 0.5, "p99": 0.99, "max": 1.0} if ordered else {}
    return {f"{what} {name} [ms]": 1e3 * ordered[int(at * (len(ordered) - 1))] for name, at in shares.items()}


class Run:
    """A site's users, and the phases that its cluster goes through."""

    def __init__(self, plan: TrafficPlan, clients: list[ProcessPoolExecutor]) -> None:
        self._plan, self._clients = plan, clients
        self._events = plan.events("checked")
        self._edited: list[Form] = []  # a sample, from before and after each edit
        site, rng = SITES[plan.site], Random(plan.seed)
        self._oracle = Oracle(site)
        gc.disable()
        for number in range(plan.size):
            self._oracle.put(f"u{number}", site.form(rng, plan.size))
        gc.freeze()  # or the loading client would pay for scanning the oracle
        gc.enable()

    def phases(self) -> Iterator[tuple[str, Figures]]:
        """Yield each phase as it ends; raise `WrongAnswer` at the first wrong answer."""
        with self._cluster():
            self._await_index()
            yield "empty", self._lap()
            yield "load", self._load()
            self._check(list(islice(self._events, 1)))
            first_s = self._watch.wall_s()
            self._await_index()
            yield "settle", {"first answer [s]": first_s} | self._lap()
            self._publish(list(islice(self._events, WARM_UP_EVENTS)))
            self._await_index()
            yield "warm-up", self._lap()
            yield "batches", self._batches()
            self._client.queue_put(QUEUE, key="id")
            self._await_index()
            yield "steady", self._traffic("steady", edits=0)
            yield "trickle", self._trickle()  # before any edit, since a swap resets what a worker has counted
            yield "edited", self._traffic("edited", self._plan.edits)
            yield "rebuilt", self._traffic("rebuilt", self._plan.edits)
        with self._cluster():
            self._check([next(self._events) | self._edited[-1].wanted()])
            first_s = self._watch.wall_s()
            self._check_edits()
            self._await_index()  # a build after the start counts towards the peaks
            yield "restart", {"first answer [s]": first_s} | self._lap()

    @contextlib.contextmanager
    def _cluster(self) -> Iterator[None]:
        self._watch, self._builds = Stopwatch(), 0
        self._peaks: Figures = {}
        with (
            Meter(self._plan.data_dir) as self._meter,
            Cluster(self._plan.data_dir, start_timeout_s=WAIT_S_MAX),
            self._plan.client() as self._client,
        ):
            yield

    def _lap(self) -> Figures:
        """End a phase."""
        wall_s, figures = self._watch.wall_s(), self._meter.lap()
        figures |= {name: max(size, figures[name]) for name, size in self._peaks.items()}
        builds = self._client.status()["counters"]["generations"] - self._builds
        self._watch, self._builds, self._peaks = Stopwatch(), self._builds + builds, {}
        return {"time [s]": wall_s, "builds": builds} | figures

    def _begin(self) -> None:
        """Leave what happened since the last phase out of the next, except for its peaks."""
        self._peaks = {name: size for name, size in self._lap().items() if name.startswith("peak")}

    def _await_index(self) -> None:
        """Wait until the cluster is idle and has indexed its rules, or shows no intention to."""
        watch, idle, pid = Stopwatch(), Stopwatch(), self._client.status()["pid"]
        while watch.wall_s() < WAIT_S_MAX:
            wait_until_idle(pid, POLL_S)
            status = self._client.status()
            is_indexed = status["delta_rows"] <= UNINDEXED_SHARE_MAX * status["rows"]
            if status["tuner"]["building"] is not None or not status["tuner"]["ready"]:
                idle = Stopwatch()
            elif is_indexed or idle.wall_s() > BUILD_START_S_MAX:
                return
        raise SystemExit(f"the tuner was still busy after {WAIT_S_MAX:.0f} s")

    def _load(self) -> Figures:
        forms, before_s = iter(self._oracle.forms.items()), time.process_time() - self._meter.own_cpu_s
        while page := list(islice(forms, PAGE_RULES)):
            items = [{"id": user, "owner": user, "expr": form.expression()} for user, form in page]
            self._client.subscribe_many(items)
        return {"client CPU [s]": time.process_time() - self._meter.own_cpu_s - before_s} | self._lap()

    def _batches(self) -> Figures:
        events = list(islice(self._events, TIMED_EVENTS))
        self._begin()
        answers = self._publish(events)
        figures = {"events": len(events), "matches": sum(map(len, answers))} | self._lap()
        watch = Stopwatch()
        for at in range(0, TIMED_EVENTS, TIMED_EVENTS // CHECKED_EVENTS):
            self._oracle.check(events[at], answers[at])
        return figures | {"oracle per event [us]": 1e6 * watch.cpu_s() / CHECKED_EVENTS}

    def _trickle(self) -> Figures:
        """Publish single events, with gaps in which the cluster thinks itself idle."""
        count, waits_s = max(1, self._plan.seconds // SECONDS_PER_TRICKLED_EVENT), []
        self._begin()
        for number, event in enumerate(islice(self._events, count)):
            watch = Stopwatch()
            (answer,) = self._publish([event])
            waits_s.append(watch.wall_s())
            self._oracle.check(event, answer)
            time.sleep(GAP_S_MIN + GAP_S_SPREAD * number / count)
        return {"events": count} | percentiles("publish", waits_s) | self._lap()

    def _traffic(self, name: str, edits: int) -> Figures:
        while items := self._client.queue_receive(QUEUE, max=RECEIVE_MAX, wait_s=0):  # left by the checks
            self._client.queue_ack(QUEUE, items)
        self._begin()
        traffic = Traffic(self._plan._replace(edits=edits), name, time.monotonic() + CONNECT_S)
        publisher = self._clients[0].submit(traffic.publish)
        editor = self._clients[1].submit(traffic.edit)
        consumer = self._clients[2].submit(traffic.consume)
        figures = self._rebuild(traffic) if name == "rebuilt" else {}
        (counts, publish_s), (forms, edit_s) = publisher.result(), editor.result()
        notified, delays_s = consumer.result()
        figures |= {"events": len(counts), "notifications": len(delays_s), "edits": len(edit_s)}
        for what, seconds in (("delay", delays_s), ("publish", publish_s), ("edit", edit_s)):
            figures |= percentiles(what, seconds)
        figures |= self._lap()

        for at, (count, event) in enumerate(zip(counts, self._plan.events(name), strict=False)):
            # The queue leaves out what a rule no longer finds, if it is edited while its notification waits.
            missing_count = count - len(users := notified.get(event["id"], []))
            if not 0 <= missing_count <= len(forms):
                raise WrongAnswer(f"{event} had {count} matches, but the queue notified {users}")
            if missing_count or at % max(1, len(counts) // CHECKED_EVENTS) == 0:
                self._oracle.check(event, users, ignored=forms)
        for user in list(forms)[:: -max(1, len(forms) // CHECKED_EDITS)]:
            self._edited += self._oracle.forms[user], forms[user]
        for user, form in forms.items():
            self._oracle.put(user, form)
        self._check_edits()
        return figures

    def _rebuild(self, traffic: Traffic) -> Figures:
        """Ask for a build, and keep the traffic going until after its swap."""
        traffic.prolonged.touch()
        try:
            sleep_until(traffic.start_s + self._plan.seconds / 6)
            generation, watch = self._client.status()["generation"], Stopwatch()
            self._client.tune_now()
            syncs_s: list[float] = []
            while self._client.status()["generation"] == generation:
                if watch.wall_s() > WAIT_S_MAX:
                    raise SystemExit(f"no swap came within {WAIT_S_MAX:.0f} s of asking for a build")
                syncs_s += self._syncs(POLL_S)
            swap_s = watch.wall_s()
            syncs_s += self._syncs(AFTER_SWAP_S)
            figures = {"swap after [s]": swap_s} | percentiles("bare sync", syncs_s)
            if turn := self._client.status().get("longest_turn"):
                figures["longest turn [ms]"] = 1e3 * turn["seconds"]
            return figures
        finally:
            traffic.prolonged.unlink()

    def _syncs(self, seconds: float) -> list[float]:
        return bare_syncs_s(self._plan.data_dir.with_name("probe"), seconds)

    def _check_edits(self) -> None:
        """Publish events made for the old and the new rules; random ones would hardly ever meet them."""
        self._check([next(self._events) | form.wanted() for form in self._edited])

    def _check(self, events: list[Event]) -> None:
        for event, answer in zip(events, self._publish(events), strict=True):
            self._oracle.check(event, answer)

    def _publish(self, events: list[Event]) -> list[list[str]]:
        answers: list[list[str]] = []
        for first in range(0, len(events), BATCH_EVENTS):
            batch = events[first : first + BATCH_EVENTS]
            answers += map(self._client.publish(batch, ids=True).ids_of, range(len(batch)))
        return answers


def main(kind: type[Run] = Run, client_count: int = 3) -> None:
    """Start the clients' processes once for all phases, and run these."""
    with contextlib.ExitStack() as cleanup:
        spawn = multiprocessing.get_context("spawn")
        clients = [cleanup.enter_context(ProcessPoolExecutor(1, spawn)) for _ in range(client_count)]
        started = [client.submit(prepare) for client in clients]
        run = kind(TrafficPlan(*json.loads(sys.argv[1])), clients)
        for one in started:
            one.result()
        for phase in run.phases():
            print(json.dumps(phase), flush=True)


if __name__ == "__main__":
    main()
