"""Verify the demo's results against the naive matcher, in a process pool.

There are three seeded checks: sampled flights against sampled alerts, the same flights against every alert
reported for them, and a few flights against all alerts. Each task returns the pairs that differ.
"""

import gc
import multiprocessing
import signal
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass
from functools import cache
from typing import Any, NamedTuple

import numpy as np
from msgspec.json import decode, encode
from numpy.typing import NDArray

from pubsub_cluster.coordinator.config import default_worker_count
from pubsub_cluster.demo.alerts import Alert
from pubsub_cluster.demo.dataset import Flights
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import Test, all_of, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json

SAMPLED_FLIGHTS = 500
SAMPLED_ALERTS = 4_000
FULL_FLIGHTS = 5
FLIGHTS_PER_TASK = 25
ALERTS_PER_TASK = 10_000
TASK_TIMEOUT_S = 600.0


class Task(NamedTuple):
    """A set of flights to check against a set of alerts.

    Attributes
    ----------
    events : list of dict
    flight_idx : list of int
        Which flights they are.
    alert_idx : list of int or None
        The alerts; None means the sample that every process holds.
    expressions : list of dict
        Of `alert_idx`, in JSON form.
    reported : list of list of int
        Per event, the reported ones among these alerts.
    extra : list of list of (int, dict)
        Per event, further reported alerts, each of which must hold.
    """

    events: list[dict[str, Any]]
    flight_idx: list[int]
    alert_idx: list[int] | None
    expressions: list[dict[str, Any]]
    reported: list[list[int]]
    extra: list[list[tuple[int, dict[str, Any]]]]


@dataclass(frozen=True, slots=True)
class Verification:
    """Result of the check.

    Attributes
    ----------
    event_count : int
        Flights that were checked.
    pair_count : int
        (flight, alert) pairs that the naive matcher decided.
    mismatches : list of (int, int)
        (flight, alert) pairs on which cluster and naive matcher differ; alert -1 stands for a reported
        handle that no alert has.
    """

    event_count: int
    pair_count: int
    mismatches: list[tuple[int, int]]


class Reported(NamedTuple):
    """Alerts reported for every flight: those of flight i are ``alert_idx[offsets[i]:offsets[i + 1]]``."""

    offsets: NDArray[np.int64]
    alert_idx: NDArray[np.int64]

    def of(self, flight_idx: int) -> list[int]:
        """Return the alerts reported for one flight."""
        found: list[int] = self.alert_idx[self.offsets[flight_idx] : self.offsets[flight_idx + 1]].tolist()
        return found


def verify(
    flights: Flights,
    alerts: list[Alert],
    reported: Reported,
    seed: int,
    on_task: Callable[[int, int], None],
    process_count: int | None = None,
) -> Verification:
    """Check the sampled flights.

    Parameters
    ----------
    flights, alerts, reported
        What was published, subscribed and answered.
    seed : int
    on_task : callable
        Called with the (flight, alert) pairs decided by a finished task and the mismatches so far.
    process_count : int, optional
        Processes of the pool; by default as many as suit the CPUs and the memory.
    """
    rng = np.random.default_rng([seed, 1])
    sampled = rng.choice(len(flights), min(SAMPLED_FLIGHTS, len(flights)), replace=False).tolist()
    sample = np.sort(rng.choice(len(alerts), min(SAMPLED_ALERTS, len(alerts)), replace=False)).tolist()
    full = rng.choice(len(flights), min(FULL_FLIGHTS, len(flights)), replace=False).tolist()
    tasks = [
        *_sample_tasks(flights, alerts, reported, sampled, set(sample)),
        *_full_tasks(flights, alerts, reported, full),
    ]
    mismatches: list[tuple[int, int]] = []
    pair_count = 0
    shared = (flights.schema(), sample, [alerts[idx].expr for idx in sample])
    with ProcessPoolExecutor(
        process_count or default_worker_count(),
        mp_context=multiprocessing.get_context("spawn"),
        initializer=_prepare,
        initargs=shared,
    ) as pool:
        futures = [pool.submit(check_task, task) for task in tasks]
        try:
            for future in as_completed(futures, timeout=TASK_TIMEOUT_S):
                decided, differing = future.result()
                pair_count += decided
                mismatches += differing
                on_task(decided, len(mismatches))
        except BaseException:
            pool.shutdown(wait=False, cancel_futures=True)
            raise
    return Verification(len({*sampled, *full}), pair_count, sorted(set(mismatches)))


def planned_pairs(flights: Flights, alerts: list[Alert]) -> int:
    """Return about how many pairs `verify` decides, for a progress bar."""
    sampled = min(SAMPLED_FLIGHTS, len(flights)) * min(SAMPLED_ALERTS, len(alerts))
    return sampled + min(FULL_FLIGHTS, len(flights)) * len(alerts)


def _sample_tasks(
    flights: Flights, alerts: list[Alert], reported: Reported, sampled: list[int], sample: set[int]
) -> list[Task]:
    tasks = []
    for first in range(0, len(sampled), FLIGHTS_PER_TASK):
        some = sampled[first : first + FLIGHTS_PER_TASK]
        actual = [reported.of(idx) for idx in some]
        extra = [
            [(a, alerts[a].expr if a >= 0 else {}) for a in found if a not in sample] for found in actual
        ]
        inside = [[a for a in found if a in sample] for found in actual]
        tasks.append(Task([flights.event(idx) for idx in some], some, None, [], inside, extra))
    return tasks


def _full_tasks(flights: Flights, alerts: list[Alert], reported: Reported, full: list[int]) -> list[Task]:
    events = [flights.event(idx) for idx in full]
    actual = [reported.of(idx) for idx in full]
    unknown: list[list[tuple[int, dict[str, Any]]]] = [[(a, {}) for a in found if a < 0] for found in actual]
    tasks = []
    for first in range(0, len(alerts), ALERTS_PER_TASK):
        chosen = list(range(first, min(first + ALERTS_PER_TASK, len(alerts))))
        inside = [[a for a in found if first <= a < first + ALERTS_PER_TASK] for found in actual]
        expressions = [alerts[idx].expr for idx in chosen]
        tasks.append(
            Task(events, full, chosen, expressions, inside, unknown if first == 0 else [[]] * len(full))
        )
    return tasks


class _Oracle:
    """Decides alerts with the naive matcher's tests.

    200,000 alerts are conjunctions of a few thousand conditions, so each of those is compiled once.
    """

    def __init__(self, schema: Schema, sample: list[int], expressions: list[dict[str, Any]]) -> None:
        self._schema = schema
        self._test_of = cache(self._compile)
        self.sample = self.compiled(zip(sample, expressions, strict=True))

    def compiled(self, alerts: Iterable[tuple[int, dict[str, Any]]]) -> dict[int, Test]:
        """Return each alert's test."""
        return {
            alert_idx: all_of([self._test_of(encode(part)) for part in expression.get("and", [expression])])
            for alert_idx, expression in alerts
        }

    def matching(self, alerts: dict[int, Test], event: dict[str, Any]) -> set[int]:
        """Return the alerts that hold for an event."""
        values = flatten_event(event, self._schema)
        return {alert_idx for alert_idx, test in alerts.items() if test(values)}

    def _compile(self, condition: bytes) -> Test:
        return compile_expression(expression_from_json(decode(condition)), self._schema)


_oracle: _Oracle | None = None


def _prepare(schema: Schema, sample: list[int], expressions: list[dict[str, Any]]) -> None:
    """Compile the sampled alerts, once per process."""
    global _oracle
    gc.disable()  # tests are functions without cycles; scanning them doubles the time
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is the parent's to handle
    _oracle = _Oracle(schema, sample, expressions)


def check_task(task: Task) -> tuple[int, list[tuple[int, int]]]:
    """Return the number of pairs decided and the pairs that differ."""
    assert _oracle is not None
    alerts = _oracle.sample
    if task.alert_idx is not None:
        alerts = _oracle.compiled(zip(task.alert_idx, task.expressions, strict=True))
    differing: list[tuple[int, int]] = []
    decided = 0
    for flight_idx, event, actual, extra in zip(
        task.flight_idx, task.events, task.reported, task.extra, strict=True
    ):
        decided += len(alerts) + len(extra)
        differing += [(flight_idx, a) for a in _oracle.matching(alerts, event) ^ set(actual)]
        # A repeat in the list is a difference too: an alert is reported once per event.
        times = Counter([*actual, *(a for a, _ in extra)])
        differing += [(flight_idx, a) for a, count in times.items() if count > 1]
        confirmed = _oracle.matching(_oracle.compiled((a, expr) for a, expr in extra if a >= 0), event)
        differing += [(flight_idx, a) for a, _ in extra if a not in confirmed]
    return decided, differing
