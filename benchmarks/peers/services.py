"""A cluster beside nats-server: requests, a live fan-out and durable delivery, in CPU time of all processes.

NATS does not match on content. For requests it therefore gets a responder with an `Engine`. For deliveries
each event has a topic, which is the subject in NATS and an equality in the cluster.
"""

import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Any, NamedTuple

import orjson

from benchmarks.peers.comparison import SEED, check
from benchmarks.peers.process import DriverError
from benchmarks.peers.sides import NATS, ClusterSide, Message, Side
from benchmarks.peers.systems import CLUSTER
from benchmarks.workloads.conditions import Draw, expression
from benchmarks.workloads.from_arrays import service
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, wait_until_idle
from pubsub_cluster.papers.common.measuring.runner import Results, alternate, note

NAME, RULES = "NATS", 100_000
REQUEST, LIVE, DURABLE = "request", "live", "durable"
BATCHED = "cluster from batches"
EVENTS = 500
TOPICS, LISTENERS_PER_TOPIC = 10, 10
SILENCE_S_MAX = 5.0
"""After this long without a delivery, the outstanding ones count as lost."""
POLL_S = 0.02


class Turn(NamedTuple):
    """CPU microseconds per request or delivery, and the deliveries that never came."""

    total_us: float
    server_us: float
    lost_count: int = 0


class _Watch:
    """Times the client, which is this process, and a side's servers."""

    def __init__(self, side: Side) -> None:
        self._servers = Stopwatch(*side.pids(), tree=True)
        self._client = Stopwatch()

    def per(self, count: int) -> Turn:
        client_s, servers_s = self._client.cpu_s(), self._servers.cpu_s()
        return Turn(1e6 * (client_s + servers_s) / count, 1e6 * servers_s / count)


class Audience:
    """The listeners of one side, live or durable, and the numbers of the events that they received."""

    def __init__(self, side: Side, kind: str) -> None:
        self._side, self._is_durable = side, kind == DURABLE
        self._received: list[tuple[str, int]] = []
        self._names = {
            f"{kind}-{topic}": [f"{kind}-{topic}-{number}" for number in range(LISTENERS_PER_TOPIC)]
            for topic in range(TOPICS)
        }
        for topic, names in self._names.items():
            for name in names:
                side.listen(name, topic, self._is_durable, partial(self._on_event, name))

    def _on_event(self, name: str, event: Any) -> None:
        self._received.append((name, event["number"]))

    def turn(self, send: Callable[[list[Message], bool], None], rounds: Iterator[list[Any]]) -> Turn:
        """Deliver the next round; raise `WrongAnswer` for a delivery that is repeated or misdirected."""
        events = [{**one, "topic": topic} for one, topic in zip(next(rounds), itertools.cycle(self._names))]
        messages = [(event["topic"], orjson.dumps(event)) for event in events]
        wanted = Counter((name, event["number"]) for event in events for name in self._names[event["topic"]])
        received, watch = self._received, _Watch(self._side)
        send(messages, self._is_durable)
        count, heard_s = 0, time.monotonic()
        while len(received) < len(wanted) and time.monotonic() - heard_s < SILENCE_S_MAX:
            self._side.receive(POLL_S)
            if len(received) > count:
                count, heard_s = len(received), time.monotonic()
        self._side.settle()
        if not received:
            raise WrongAnswer(f"{self._side.name}: none of {len(wanted):,} deliveries arrived")
        turn = watch.per(len(received))._replace(lost_count=len(wanted) - len(received))
        if extra := Counter(received) - wanted:
            name, number = next(iter(extra))
            raise WrongAnswer(f"{self._side.name}: {name} got event {number} once too often")
        received.clear()
        return turn


def _requests(side: Side, oracle: Oracle, rounds: Iterator[list[Any]]) -> Turn:
    events = list(map(orjson.dumps, next(rounds)))
    watch = _Watch(side)
    answers = side.request(events)
    turn = watch.per(len(events))
    found = [sorted(int(rule_id[1:]) for rule_id in ids) for ids in answers]
    expected = dict(enumerate(map(oracle.match, events)))
    check(side.name, dict(zip(expected, found, strict=True)), expected, ())
    return turn


def compare(ours: ClusterSide, peers: Sequence[Side], draw: Draw, round_count: int, events: int) -> Results:
    """Let the sides take turns on the same events, after one round that is not counted."""
    sides, results = [ours, *peers], Results(NAME, len(draw.rules), SEED)
    rounds = [
        [{**draw.event(number), "number": number} for number in range(first, first + events)]
        for first in range(0, (round_count + 1) * events, events)
    ]

    def take_turns(kind: str, turns: dict[str, Callable[[Iterator[list[Any]]], Turn]]) -> None:
        note(f"  timing {kind}")
        for pid in (pid for side in sides for pid in side.pids()):
            wait_until_idle(pid)
        calls = {name: partial(turn, iter(rounds)) for name, turn in turns.items()}
        add_turns(results, kind, alternate(calls, round_count, warm_up=1))

    # Deliveries come first, so that the rules of the requests add nothing to them.
    for kind in (LIVE, DURABLE):
        audiences = {side.name: Audience(side, kind) for side in sides}
        singly = {side.name: partial(audiences[side.name].turn, side.send) for side in sides}
        take_turns(kind, {**singly, BATCHED: partial(audiences[CLUSTER].turn, ours.send_batches)})
    items = [{"id": f"r{number}", "expr": expression(one).decode()} for number, one in enumerate(draw.rules)]
    for side in sides:
        side.load(items)
    oracle = Oracle(draw.rules)
    take_turns(REQUEST, {side.name: partial(_requests, side, oracle) for side in sides})
    return results


def add_turns(results: Results, kind: str, turns: dict[str, list[Turn]]) -> None:
    """Add the figures of each contender's turns, and their ratios to those of nats-server."""
    totals = {name: [turn.total_us for turn in own] for name, own in turns.items()}
    for name, own in turns.items():
        results.add(f"{name}, {kind}", "us", *totals[name])
        results.add(f"{name}, {kind}, without the client", "us", *(turn.server_us for turn in own))
        if kind != REQUEST:
            results.add(f"{name}, {kind}, lost", "", sum(turn.lost_count for turn in own))
        if name != NATS and NATS in turns:
            results.add_ratio(f"{name} / {NATS}, {kind}", totals[name], totals[NATS])


def measure(size: int, round_count: int) -> Results:
    """Start both sides and compare them, with `size` SERVICE rules for the requests."""
    try:
        from benchmarks.peers.nats_side import NatsSide
    except ModuleNotFoundError as error:
        raise DriverError(f"{error.name} is missing. {install_advice('peers')}") from None

    with contextlib.ExitStack() as cleanup:
        peer = NatsSide(cleanup)
        return compare(ClusterSide(cleanup), [peer], service(Random(SEED), size), round_count, EVENTS)
