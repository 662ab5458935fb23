"""A large `Engine` through its public API: loading it from a file, and its longest call under churn.

The churn subscribes the oldest rule again under a new id and removes the old one; after every few such
replacements it matches an event. The set of expressions stays the same, so every answer can be checked.
"""

import itertools
import math
import os
import tempfile
import time
from array import array
from collections.abc import Callable, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import numpy as np
import orjson

from benchmarks.peers.comparison import SEED
from benchmarks.peers.process import DriverError
from benchmarks.workloads.conditions import expression
from benchmarks.workloads.from_arrays import w0
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster import Engine
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.child import child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, wait_until_idle
from pubsub_cluster.papers.common.measuring.runner import Results, note

NAME, RULES = "CHURN", 1_000_000
EVENTS = 2_000
REPLACED_SHARE = 0.6
"""A compaction is due once half the rules are replaced; the rest leaves it time to finish."""
REPLACED_PER_MATCH = 4
LONGEST, TAIL, GENERATIONS = "longest call", "p99.9 of all calls", "index generations"
LOAD_RATIO, READY_RATIO = "load / subscribe", "load / subscribe, with the first match"
SUBSCRIBED, LOADED = "subscribe and first match", "load and first match"
TARGETS = {LONGEST: "<= 50", READY_RATIO: "<= 0.1"}


class Case(NamedTuple):
    """An event and the numbers of the rules that it matches."""

    event: bytes
    numbers: list[int]

    def check(self, ids: list[str], replaced_count: int = 0) -> None:
        """Raise `WrongAnswer` unless these are its rules, of which the first ones have new ids."""
        wanted = [f"new{number}" if number < replaced_count else f"r{number}" for number in self.numbers]
        if sorted(ids) != sorted(wanted):
            raise WrongAnswer(f"engine: after {replaced_count:,} changes it matched {ids}, expected {wanted}")


def measure(size: int) -> Results:
    """Subscribe, save and churn in one new process, and load the saved engine in another."""
    draw = w0(Random(SEED), size)
    oracle = Oracle(draw.rules)
    events = [orjson.dumps(draw.event(number)) for number in range(EVENTS)]
    cases = [Case(event, oracle.match(event)) for event in events]
    texts = tuple(expression(rule).decode() for rule in draw.rules)  # the garbage collector skips it
    del draw, oracle
    with tempfile.TemporaryDirectory(prefix="psc-peers-") as folder:
        path = Path(folder, "engine")
        note("  subscribing, then churn")
        figures = _in_new_process(_subscribed, path, cases, texts)
        note("  loading")
        figures |= _in_new_process(_loaded, path, cases)
    results = Results(NAME, size, SEED, TARGETS)
    for (figure, unit), value in figures.items():
        results.add(figure, unit, value)
    for ratio, suffix in ((LOAD_RATIO, ""), (READY_RATIO, " and first match")):
        results.add(ratio, "", figures[f"load{suffix}", "s"] / figures[f"subscribe{suffix}", "s"])
    return results


Figures = dict[tuple[str, str], float]
"""By name and unit."""


def _in_new_process(work: Callable[..., Figures], *arguments: Any) -> Figures:
    with child_process(_serve, work) as child:
        try:
            child.send(arguments)
            outcome: Figures | WrongAnswer = child.receive()
        except (EOFError, OSError) as error:
            raise DriverError(f"the engine's process gave no answer: {error!r}") from None
    if isinstance(outcome, WrongAnswer):
        raise outcome
    return outcome


def _serve(work: Callable[..., Figures], pipe: Connection) -> None:
    try:
        pipe.send(work(*pipe.recv()))
    except WrongAnswer as error:
        pipe.send(error)


def _subscribed(path: Path, cases: list[Case], texts: Sequence[str]) -> Figures:
    watch, engine = Stopwatch(), Engine()
    engine.subscribe_many({"id": f"r{number}", "expr": text} for number, text in enumerate(texts))
    figures = _started("subscribe", watch, engine, cases)
    wait_until_idle(os.getpid())
    engine.save(path)
    return figures | churn(engine, cases, texts)


def _loaded(path: Path, cases: list[Case]) -> Figures:
    watch, engine = Stopwatch(), Engine.load(path)
    return _started("load", watch, engine, cases) | {("saved file", "MiB"): path.stat().st_size / 2**20}


def _started(how: str, watch: Stopwatch, engine: Engine, cases: list[Case]) -> Figures:
    """Return the time until now and until the first answer; then check all answers."""
    filled_s = watch.wall_s()
    first = engine.match(cases[0].event)
    ready_s = watch.wall_s()
    cases[0].check(first)
    for case in cases:
        case.check(engine.match(case.event))
    return {(how, "s"): filled_s, (f"{how} and first match", "s"): ready_s}


def churn(engine: Engine, cases: list[Case], texts: Sequence[str]) -> Figures:
    """Replace rules one by one; return the wall times of the calls."""
    step_count, generation, now = math.ceil(REPLACED_SHARE * len(texts)), engine.generation, time.perf_counter
    # Arrays, because the garbage collector would scan lists during the calls.
    subscribe_s, unsubscribe_s, match_s = array("d"), array("d"), array("d")
    next_cases = itertools.cycle(cases)
    for number in range(step_count):
        text, old_id, new_id = texts[number], f"r{number}", f"new{number}"
        start = now()
        engine.subscribe(text, id=new_id)
        subscribed = now()
        engine.unsubscribe(old_id)
        unsubscribe_s.append(now() - subscribed)
        subscribe_s.append(subscribed - start)
        if number % REPLACED_PER_MATCH == 0:
            case, start = next(next_cases), now()
            ids = engine.match(case.event)
            match_s.append(now() - start)
            case.check(ids, number + 1)
    calls = {"subscribe": subscribe_s, "unsubscribe": unsubscribe_s, "match": match_s}
    all_s = np.concatenate(list(calls.values()))
    return {
        (LONGEST, "ms"): 1e3 * float(all_s.max()),
        **{(f"longest {call}", "ms"): 1e3 * max(seconds) for call, seconds in calls.items()},
        (TAIL, "ms"): 1e3 * float(np.quantile(all_s, 0.999)),
        (GENERATIONS, ""): engine.generation - generation,
        ("rules replaced", ""): step_count,
        ("all calls", "s"): float(all_s.sum()),
    }
