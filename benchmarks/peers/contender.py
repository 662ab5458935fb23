"""One system in a comparison: load it, warm it up, and time its turns."""

import itertools
from collections.abc import Iterable

from benchmarks.peers.process import Cost, DriverProcess
from benchmarks.peers.systems import System
from benchmarks.workloads.conditions import Rule

CHANGE_BUDGET_S = 1.0
WARM_UP_TURNS_MIN = 8
REHEARSAL_RULES, REHEARSAL_BUDGET_S = 10_000, 1.0
Answers = dict[int, list[int]]
"""Sorted rule numbers by the event's position in its round; a slow peer answers only the first events."""


class Contender:
    """A system's process. `unsupported` holds the rules that it cannot express or had no time to add."""

    def __init__(self, system: System) -> None:
        self.system = system
        self.process = DriverProcess(system.name, system.command)
        self.unsupported: set[int] = set()

    def load(self, rules: list[Rule], events: list[bytes], budget_s: float) -> Cost:
        """Time loading the rules, after a rehearsal on a throwaway matcher that gets the code compiled."""
        # A cluster warms itself up before it is ready, and the regex libraries have no code to compile.
        if self.system.can_change and not self.system.is_cluster:
            self._rehearse(rules, events)
        self.process.call("new")
        self._put_rules(enumerate(rules))
        self.process.call("collect")
        self.process.wait_until_idle()
        return self.process.timed("load", budget_s)

    def warm_up(self, events: list[bytes], seconds: float) -> None:
        """Match the same events for some CPU seconds, then wait for the background work this causes."""
        self._put_events(events)
        watch = self.process.stopwatch()
        # The JVM compiles only the code that runs often, and single events may take another path.
        commands = itertools.cycle(("batch", "single") if self.system.is_java else ("batch",))
        while watch.cpu_s() < seconds:
            self.process.call(next(commands), seconds / WARM_UP_TURNS_MIN)
            self.process.call("write")
            self.process.call("read")
        self.process.wait_until_idle()

    def match(self, command: str, events: list[bytes]) -> tuple[Cost, Answers]:
        """Time ``batch`` or ``single``."""
        self._put_events(events)
        cost = self.process.timed(command, self.system.turn_budget_s)
        return cost, self._answers(range(cost.done))

    def change(self, first: int, rules: list[Rule], events: list[bytes]) -> tuple[Cost, Answers]:
        """Time adding each rule, numbered from `first`, and matching one event after it."""
        self._put_rules(enumerate(rules, first))
        positions = [at for at in range(len(rules)) if first + at not in self.unsupported]
        self._put_events([events[at] for at in positions])
        cost = self.process.timed("change", CHANGE_BUDGET_S)
        self.unsupported.update(first + at for at in positions[cost.done :])
        return cost, self._answers(positions[: cost.done])

    def _rehearse(self, rules: list[Rule], events: list[bytes]) -> None:
        changes = min(len(rules), len(events))
        for command, count in (("change", changes), ("load", REHEARSAL_RULES)):
            self.process.call("new")
            self._put_rules(enumerate(rules[:count]))
            self._put_events(events[:changes])
            self.process.call(command, REHEARSAL_BUDGET_S)
            self.process.call("write")
        self.match("batch", events)
        self.match("single", events)

    def _put_rules(self, rules: Iterable[tuple[int, Rule]]) -> None:
        lines = []
        for number, rule in rules:
            if text := self.system.spell(rule):
                lines.append(b"r%d %s" % (number, self.system.adapt(text)))
            else:
                self.unsupported.add(number)
        self.process.put("rules", lines)

    def _put_events(self, events: list[bytes]) -> None:
        self.process.put("events", map(self.system.adapt, events))
        self.process.call("read")

    def _answers(self, positions: Iterable[int]) -> Answers:
        return {
            at: sorted([int(rule_id[1:]) for rule_id in ids])
            for at, ids in zip(positions, self.process.answers(), strict=True)
        }
