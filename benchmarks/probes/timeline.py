"""Follow a running cluster second by second."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from pubsub_cluster import Cluster
from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.client import Client
from pubsub_cluster.papers.common.measuring.runner import Results

INTERVAL_S = 1.0
TIMEOUT_S = 120.0


@dataclass
class Phase:
    """A stretch of steady publishing.

    Attributes
    ----------
    latency_ms, due_s : float64[batches]
    readings : list of dict
        Of `reading`, about one a second. All times count from the start of the phase.
    builds : list of (float, dict)
        When each new layout was first seen, and its entry in the tuner's history.
    references : dict of str to Phase
        Other clusters with the subscriptions and events that this phase ended with.
    """

    name: str
    latency_ms: F8
    due_s: F8
    readings: list[dict[str, float]]
    builds: list[tuple[float, dict[str, Any]]]
    references: dict[str, Phase] = field(default_factory=dict)

    def column(self, name: str) -> F8:
        """Return one field of the readings."""
        return np.array([one[name] for one in self.readings], float)

    def per_second(self, name: str) -> F8:
        """Return a counter's rate in each interval between readings."""
        return np.diff(self.column(name)) / np.diff(self.column("at_s"))

    def worker_us(self) -> F8:
        """Return the workers' CPU time per event in each interval."""
        events = self.per_second("events")
        return self.per_second("busy_us") / np.where(events > 0, events, np.nan)

    def percentile_ms(self, percent: float) -> F8:
        """Return a latency percentile of the batches due in each interval."""
        parts = np.split(self.latency_ms, self.due_s.searchsorted(self.column("at_s")))[1:-1]
        return np.array([np.percentile(part, percent) if len(part) else np.nan for part in parts])


@dataclass
class Timeline(Results):
    """Results with the phases that they were measured in."""

    phases: list[Phase] = field(default_factory=list)

    def add_phase(self, phase: Phase) -> None:
        """Add a phase to the plot, and its latencies to the figures."""
        self.phases.append(phase)
        for percent in (50, 99):
            self.add(f"batch p{percent}, {phase.name}", "ms", float(np.percentile(phase.latency_ms, percent)))


def reading(client: Client, begin_s: float = 0.0) -> dict[str, float]:
    """Return the cluster's counters, and the time since `begin_s`."""
    status = client.status()
    return {
        "at_s": time.monotonic() - begin_s,
        **{name: status[name] for name in ("version", "generation")},
        **{name: sum(worker[name] for worker in status["workers"]) for name in ("events", "busy_us")},
    }


def watch(name: str, cluster: Cluster, rate: float, publish: Callable[[], I8]) -> Phase:
    """Take readings during `publish`, which sends `rate` batches a second and returns latencies in µs."""
    ended = threading.Event()
    with cluster.client(timeout_s=TIMEOUT_S) as client, ThreadPoolExecutor(1) as thread:
        begin_s = time.monotonic()
        readings = [reading(client, begin_s)]

        def read() -> None:
            while not ended.wait(INTERVAL_S):
                readings.append(reading(client, begin_s))

        reader = thread.submit(read)
        try:
            latency_ms = publish() / 1e3
        finally:
            ended.set()
        reader.result()
        builds = [
            (next(one["at_s"] for one in readings if one["generation"] >= build["generation"]), build)
            for build in client.tune_show()["history"]
            if readings[0]["generation"] < build["generation"] <= readings[-1]["generation"]
        ]
    return Phase(name, latency_ms, np.arange(len(latency_ms)) / rate, readings, builds)
