"""W0 and SERVICE as conditions and dictionaries, converted from the arrays that their generators make."""

import functools
import itertools
from collections.abc import Callable
from random import Random

from benchmarks.workloads.conditions import Condition, Draw, Event, Rule
from pubsub_cluster.papers.bench.workloads import WORKLOADS, Workload
from pubsub_cluster.papers.common.workloads.rules import Rules

BLOCK = 1_000  # events, or further rules, that are generated at once


def w0(rng: Random, count: int) -> Draw:
    """Return W0, with every tenth event changed to fit a rule, because hardly any does by chance."""
    draw = _converted(WORKLOADS["W0"].make, rng, count)

    def event(number: int) -> Event:
        fitted = [] if number % 10 else rng.choice(draw.rules)
        return draw.event(number) | {name: value for name, _, value in fitted}

    return draw._replace(event=event)


def service(rng: Random, count: int) -> Draw:
    """Return SERVICE."""
    return _converted(WORKLOADS["SERVICE"].make, rng, count)


def _converted(make: Callable[..., Workload], rng: Random, count: int) -> Draw:
    workload = make(subscriptions=count, seed=rng.getrandbits(32))

    @functools.lru_cache(1)
    def further_rules(block: int) -> list[Rule]:
        return _conjunctions(make(subscriptions=BLOCK, seed=workload.seed + 1 + block).rules())

    @functools.lru_cache(1)
    def events(block: int) -> list[Event]:
        return workload.events(BLOCK, block * BLOCK).dictionaries()

    return Draw(
        _conjunctions(workload.rules()),
        lambda number: further_rules(number // BLOCK)[number % BLOCK],
        lambda number: events(number // BLOCK)[number % BLOCK],
    )


def _conjunctions(rules: Rules) -> list[Rule]:
    conditions = [_condition(rules, predicate) for predicate in range(len(rules.attribute))]
    literals = [conditions[predicate] for predicate in rules.literal.tolist()]
    return [literals[start:stop] for start, stop in itertools.pairwise(rules.start.tolist())]


def _condition(rules: Rules, predicate: int) -> Condition:
    domain = rules.domains[int(rules.attribute[predicate])]
    if members := rules.member[rules.member_start[predicate] : rules.member_start[predicate + 1]].tolist():
        return domain.name, "not in" if rules.except_[predicate] else "in", list(map(domain.value, members))
    assert rules.lo[predicate] == rules.hi[predicate], "neither workload has ranges"
    return domain.name, "=", domain.value(int(rules.lo[predicate]))
