"""Measure the fan-out of one event to many local receivers, for each delivery transport.

    python -m benchmarks.notifications.fan_out [--receivers N] [--processes P ...] [--rounds R] [--keep]

A few processes listen for all owners. Each event is published once the previous one has reached every
receiver, and transports alternate between rounds. The sender's cost is the coordinator's CPU time minus
that of a run without listeners. Further rounds compare timings with and without a suspended listener. When
resumed, it must receive every notification or a count of those dropped.
"""

import contextlib
import os
import signal
import time
from collections.abc import Iterator, Sequence
from functools import partial
from multiprocessing.connection import Connection
from typing import NamedTuple

import numpy as np

from pubsub_cluster.client import Client, Notification
from pubsub_cluster.client.transport.multicast_reader import DELIVERY_MODES
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.common.measuring.child import Child, child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)

RECEIVERS, EVENTS, ROUNDS = 1_000, 60, 3
PROCESSES = (2, 4)
"""One for each core of a small machine, and twice as many."""
WARM_EVENTS = 10
SUSPENDED_OWNERS = 10
"""Kept small, so that matching and notifying them does not dominate the measurement."""
PAIRS, PAIR_EVENTS = 8, 150
"""Alternating rounds without and with a suspended listener; a p99 needs many events."""
WAIT_S_MAX = 30.0
POLL_S = 0.05
NO_LISTENER, UNICAST = "no listener", "unicast"
RING = "auto"
"""The delivery mode that uses the ring on one host."""
SHOWN = {RING: "ring"}
TARGETS = {
    "one event to the last receiver, ring, median": "<= 5",
    "sender's CPU, ring / unicast": "<= 0.1",
    "p99 beside a suspended listener / alone": "<= 1.1",
}


class Part(NamedTuple):
    """The owners assigned to one listener process.

    Attributes
    ----------
    data_dir : str
    owners : list of str
    """

    data_dir: str
    owners: list[str]


class Counter:
    """Counts a process's notifications and signals when an event has reached all its owners."""

    def __init__(self, owners: int, pipe: Connection) -> None:
        self._owners = owners
        self._pipe = pipe
        self._counts: dict[int, int] = {}
        self.count = self.dropped = 0

    def __call__(self, notification: Notification) -> None:
        """Count one notification."""
        if notification.ids != (notification.owner,):  # each owner has one subscription, named after it
            raise RuntimeError(f"{notification.owner} was notified of {notification.ids}")
        number = notification.event["number"]
        self.count += 1
        self.dropped += notification.dropped
        self._counts[number] = self._counts.get(number, 0) + 1
        if self._counts[number] == self._owners:
            del self._counts[number]
            self._pipe.send((number, time.monotonic()))


def receive(part: Part, pipe: Connection) -> None:
    """Listen in each delivery mode that the pipe names, until its next message; then report the counts."""
    while True:
        counter = Counter(len(part.owners), pipe)
        with Client(part.data_dir, notified_by=pipe.recv(), timeout_s=WAIT_S_MAX) as client:
            for owner in part.owners:
                client.listen(owner, on_notification=counter)
            pipe.send("listening")
            while client.receive(POLL_S) or not pipe.poll():  # polls the pipe only when idle
                pass
            pipe.recv()
            pipe.send((counter.count, counter.dropped))


class Round(NamedTuple):
    """The timings of one round.

    Attributes
    ----------
    last_ms : list of float
        From the publication to the last receiver, of each event.
    cpu_ms : float
        Of the coordinator, all its threads, per event.
    """

    last_ms: list[float]
    cpu_ms: float


def publish(client: Client, pid: int, numbers: range, listeners: Sequence[Child]) -> Round:
    """Publish events one by one, each when all processes have the one before."""
    last_ms, coordinator = [], Stopwatch(pid)
    for number in numbers:
        begin_s = time.monotonic()
        client.publish([{"price": 1.0, "number": number}], answer="none")
        arrivals = [listener.receive() for listener in listeners]
        if any(one != number for one, _ in arrivals):
            raise RuntimeError(f"notified of {arrivals} instead of event {number}")
        last_ms.append(1e3 * (max((at_s for _, at_s in arrivals), default=time.monotonic()) - begin_s))
    return Round(last_ms, 1e3 * coordinator.cpu_s() / len(numbers))


class Bench:
    """A cluster, its receivers and the numbers of their events."""

    def __init__(self, client: Client, parts: Sequence[Part], processes: Sequence[Child]) -> None:
        self._client = client
        self._pid = int(client.status()["pid"])
        *self._listeners, self._suspended = processes
        self._owners = {listener: len(part.owners) for part, listener in zip(parts, processes, strict=True)}
        self._number = 0

    def round(self, mode: str, events: int) -> Round:
        """Measure one round in delivery mode `mode`; `NO_LISTENER` runs it without listeners."""
        listeners = self._listeners if mode != NO_LISTENER else []
        self._listen(mode, listeners)
        self._publish(WARM_EVENTS, listeners)
        found = self._publish(events, listeners)
        for listener in listeners:
            self._finish(listener, WARM_EVENTS + events)
        return found

    def round_beside_suspended(self, mode: str, events: int) -> Round:
        """Let the last process listen as well, and suspend it while the events are published."""
        self._listen(mode, [*self._listeners, self._suspended])
        self._publish(WARM_EVENTS, [*self._listeners, self._suspended])
        os.kill(self._suspended.pid, signal.SIGSTOP)
        try:
            found = self._publish(events, self._listeners)
        finally:
            os.kill(self._suspended.pid, signal.SIGCONT)
        self._publish(1, self._listeners)  # the next notification reports the gap
        while self._suspended.receive()[0] != self._number - 1:
            pass  # an earlier event
        for listener in self._listeners:
            self._finish(listener, WARM_EVENTS + events + 1)
        self._finish(self._suspended, WARM_EVENTS + events + 1, may_lose=True)
        return found

    def _listen(self, mode: str, listeners: Sequence[Child]) -> None:
        for listener in listeners:
            listener.send(mode)
        for listener in listeners:
            listener.receive()
        self._wait_until_joined(
            0 if mode == UNICAST else sum(self._owners[listener] for listener in listeners)
        )

    def _publish(self, events: int, listeners: Sequence[Child]) -> Round:
        numbers = range(self._number, self._number + events)
        self._number += events
        return publish(self._client, self._pid, numbers, listeners)

    def _wait_until_joined(self, owners: int) -> None:
        deadline_s = time.monotonic() + WAIT_S_MAX
        while self._client.status()["multicast"]["joined"] != owners:
            if time.monotonic() > deadline_s:
                raise TimeoutError(f"not all of {owners} owners have joined")
            time.sleep(0.01)

    def _finish(self, listener: Child, events: int, may_lose: bool = False) -> None:
        listener.send(None)
        count, dropped = listener.receive()
        expected = events * self._owners[listener]
        if count + dropped != expected or (dropped and not may_lose):
            raise RuntimeError(f"{count} notifications and {dropped} lost instead of {expected}")


def measure(results: Results, receiver_count: int, processes: int, events: int, rounds: int) -> None:
    """Measure with the receivers divided among `processes`."""
    owners = [f"receiver {idx}" for idx in range(receiver_count + SUSPENDED_OWNERS)]
    places = [
        *(slice(idx, receiver_count, processes) for idx in range(processes)),
        slice(receiver_count, None),
    ]
    with (
        Cluster() as cluster,
        cluster.client(timeout_s=WAIT_S_MAX) as client,
        contextlib.ExitStack() as stack,
    ):
        client.tune_set("multicast_threshold", 1.0)
        client.subscribe_many([{"expr": "price > 0", "id": owner, "owner": owner} for owner in owners])
        parts = [Part(str(cluster.data_dir), owners[place]) for place in places]
        bench = Bench(client, parts, [stack.enter_context(child_process(receive, part)) for part in parts])
        modes = alternate(
            {mode: partial(bench.round, mode, events) for mode in (*DELIVERY_MODES, NO_LISTENER)}, rounds
        )
        pair = {"alone": bench.round, "beside": bench.round_beside_suspended}
        pairs = alternate({name: partial(run, RING, PAIR_EVENTS) for name, run in pair.items()}, PAIRS)
    summarise(results, f"{processes} processes", modes | pairs)


def summarise(results: Results, prefix: str, rounds: dict[str, list[Round]]) -> None:
    """Add the figures of the rounds: by delivery mode, and ``alone`` and ``beside`` a suspended listener."""
    cpu_ms = {name: np.array([one.cpu_ms for one in each]) for name, each in rounds.items()}
    results.add(f"{prefix}: coordinator's CPU of an event, no listener", "ms", *cpu_ms[NO_LISTENER])
    for mode in DELIVERY_MODES:
        name, times = SHOWN.get(mode, mode), [one.last_ms for one in rounds[mode]]
        latency = f"{prefix}: one event to the last receiver, {name}"
        results.add(f"{latency}, median", "ms", *(float(np.median(one)) for one in times))
        results.add(f"{latency}, p99", "ms", float(np.quantile(np.concatenate(times), 0.99)))
        results.add(f"{prefix}: coordinator's CPU of an event, {name}", "ms", *cpu_ms[mode])
        if mode != UNICAST:
            results.add_ratio(f"{prefix}: coordinator's CPU, {name} / unicast", cpu_ms[mode], cpu_ms[UNICAST])
            sending = (cpu_ms[one] - cpu_ms[NO_LISTENER] for one in (mode, UNICAST))
            results.add_ratio(f"{prefix}: sender's CPU, {name} / unicast", *sending)
    beside, alone = (
        [float(np.quantile(one.last_ms, 0.99)) for one in rounds[name]] for name in ("beside", "alone")
    )
    results.add_ratio(f"{prefix}: p99 beside a suspended listener / alone", beside, alone)


@benchmark(
    "fan_out",
    option("--processes", type=positive, nargs="+", default=PROCESSES, help="divisors of the receivers"),
    receivers=RECEIVERS,
    events=EVENTS,
    rounds=ROUNDS,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each number of listener processes."""
    targets = {
        f"{count} processes: {name}": goal for count in options.processes for name, goal in TARGETS.items()
    }
    results = Results("FAN-OUT", options.receivers, targets=targets)
    for processes in options.processes:
        measure(results, options.receivers, processes, options.events, options.rounds)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
