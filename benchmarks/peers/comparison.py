"""Run one workload at one size: the systems take turns on the same events, and their ids are checked."""

import contextlib
import itertools
from collections import defaultdict
from collections.abc import Container, Sequence
from random import Random
from typing import NamedTuple

import orjson

from benchmarks.peers.contender import Answers, Contender
from benchmarks.peers.systems import BASELINES, ENGINE, RULER, System
from benchmarks.peers.workloads import Workload
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    note,
)

SEED = 1
CHANGES = 100
CHECKED = 30
CLUSTER_SINGLES = 200
FIRST_EVENTS = 1_000
DIFFERENT_SHARE_MAX, DIFFERENT_COUNT_TOLERATED = 0.05, 10
MISSING, EXTRA = "missing matches", "extra matches"
ORJSON = "orjson.loads"
Samples = dict[tuple[str, str], list[float]]
"""By system and quantity, one value per round or per load."""


class Settings(NamedTuple):
    """Timed rounds, loads of Engine and event-ruler, a peer's time to load, and the time to warm up."""

    rounds: int = 5
    loads: int = 1
    load_budget_s: float = 40.0
    warm_up_s: float = 2.0


def check(name: str, answers: Answers, expected: Answers, unsupported: Container[int]) -> None:
    """Raise `WrongAnswer` unless a system matched exactly the expected rules that it supports."""
    for at in sorted(answers.keys() & expected.keys()):
        wanted = [number for number in expected[at] if number not in unsupported]
        if answers[at] != wanted:
            raise WrongAnswer(f"{name}: event {at} of a round matched rules {answers[at]}, expected {wanted}")


def differences(
    name: str, answers: Answers, expected: Answers, unsupported: Container[int]
) -> dict[str, float]:
    """Return the missing and extra matches in percent of the expected; raise `WrongAnswer` for too many."""
    events = answers.keys() & expected.keys()
    found = {(at, number) for at in events for number in answers[at]}
    wanted = {(at, number) for at in events for number in expected[at] if number not in unsupported}
    counts = {MISSING: len(wanted - found), EXTRA: len(found - wanted)}
    if len(found ^ wanted) > max(DIFFERENT_SHARE_MAX * len(wanted), DIFFERENT_COUNT_TOLERATED):
        raise WrongAnswer(
            f"{name}: of {len(wanted):,} matches in a round, {counts[MISSING]:,} are missing and "
            f"{counts[EXTRA]:,} extra; at most {DIFFERENT_SHARE_MAX:.0%} may differ"
        )
    return {kind: 100 * count / max(len(wanted), 1) for kind, count in counts.items()}


class Comparison:
    """The rules, event stream and samples of one run."""

    def __init__(self, workload: Workload, size: int, settings: Settings) -> None:
        draw = workload.draw(Random(SEED), size + CHANGES)
        self._settings = settings
        self._jvm_warm_up_factor = workload.jvm_warm_up_factor
        self._oracle = workload.oracle(draw.rules[:size])
        self._new_rules = itertools.chain(draw.rules[size:], map(draw.rule, itertools.count(size + CHANGES)))
        self._events = (orjson.dumps(draw.event(number)) for number in itertools.count())
        self._round_size = {"batch": workload.events, "single": workload.singles, "change": CHANGES}
        self._samples: Samples = defaultdict(list)

    def run(self, systems: Sequence[System]) -> Samples:
        """Measure the systems; raise `WrongAnswer` if one of them is wrong."""
        warm_events = list(itertools.islice(self._events, self._round_size["batch"]))
        with contextlib.ExitStack() as cleanup:
            loaded = [self._start(system, warm_events, cleanup) for system in systems]
            contenders = [one for one in loaded if one is not None]
            for one in contenders:
                factor = self._jvm_warm_up_factor if one.system.is_java else 1
                one.warm_up(warm_events, factor * self._settings.warm_up_s)
            for command in self._round_size:
                note(f"  timing {command}")
                self._round(command, contenders)  # not counted: the first use of a path compiles it
                for one in contenders:
                    one.process.wait_until_idle()
                for _ in range(self._settings.rounds):
                    for key, value in self._round(command, contenders).items():
                        self._samples[key].append(value)
            for one in contenders:
                if one.system.is_cluster:
                    self._samples[one.system.name, "fallback events"] = [one.process.call("fallbacks")]
        return dict(self._samples)

    def _start(self, system: System, events: list[bytes], cleanup: contextlib.ExitStack) -> Contender | None:
        """Load a system, in a new process each time; return the last one, or None if it ran out of time."""
        name, rules, samples = system.name, self._oracle.rules, self._samples
        contender = None
        for _ in range(self._settings.loads if name in (ENGINE, BASELINES[ENGINE], RULER) else 1):
            note(f"  loading {name}")
            if contender is not None:
                contender.process.close()
            contender = Contender(system)
            cleanup.callback(contender.process.close)
            load = contender.load(rules, events[:FIRST_EVENTS], self._settings.load_budget_s)
            samples[name, "rules loaded"] = [load.done]
            if load.done < len(rules) - len(contender.unsupported):
                samples[name, "load abandoned after"] = [self._settings.load_budget_s]
                contender.process.close()
                return None
            first, _answers = contender.match("single", events[:1])
            samples[name, "load"].append(load.done / load.cpu_s)
            samples[name, "load and first match"].append(load.cpu_s + first.cpu_s)
            contender.match("batch", events)
            contender.process.wait_until_idle()
            samples[name, "memory"].append(contender.process.memory_bytes() / 2**20)
        return contender

    def _round(self, command: str, contenders: list[Contender]) -> dict[tuple[str, str], float]:
        """Give every system one turn on new events; return microseconds and matches per event."""
        events = list(itertools.islice(self._events, self._round_size[command]))
        first = len(self._oracle.rules)
        new_rules = list(itertools.islice(self._new_rules, CHANGES if command == "change" else 0))
        self._oracle.add(new_rules)
        expected = {
            at: [number for number in self._oracle.match(event) if number <= first + at]
            for at, event in enumerate(events[:CHECKED])
        }
        values = {(ORJSON, command): _parse_us(events)} if command == "batch" else {}
        for one in contenders:
            name = one.system.name
            if new_rules and not one.system.can_change:
                continue
            if new_rules:
                cost, answers = one.change(first, new_rules, events)
            else:
                limit = CLUSTER_SINGLES if one.system.is_cluster and command == "single" else None
                cost, answers = one.match(command, events[:limit])
            if one.system.is_exact:
                check(name, answers, expected, one.unsupported)
                if not one.unsupported:  # beyond the oracle's events, the systems check each other
                    expected |= answers
            else:
                shares = differences(name, answers, expected, one.unsupported)
                values |= {(name, kind): share for kind, share in shares.items() if command == "batch"}
            values[name, command] = 1e6 * cost.cpu_s / cost.done
            if command == "batch":
                values[name, "matches"] = sum(map(len, answers.values())) / cost.done
        return values


def _parse_us(events: list[bytes]) -> float:
    # Copies, because orjson.dumps leaves unused capacity between its results, which slows reading them.
    lines = b"\n".join(events).split(b"\n")
    watch = Stopwatch()
    for line in lines:
        orjson.loads(line)
    return 1e6 * watch.cpu_s() / len(lines)
