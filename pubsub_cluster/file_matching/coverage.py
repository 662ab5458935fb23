"""Counts the events that no rule could have matched, so that they do not pass for a clean log.

Two *probes* are matched beside the rules. They are written to hold on the exceptions only, so on an ordinary
log they cost nothing.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator
from pubsub_cluster.sigma_rules.logsources import LogSource, LogSources

_ANY_WINDOWS = LogSource("windows")
_HAS_CHANNEL = Atom("Channel", Operator.EXISTS)


@dataclass(slots=True)
class Coverage:
    """Events of a file or a run: all, those of no known log source, and those of no rule's log source."""

    event_count: int = 0
    unknown_count: int = 0
    uncovered_count: int = 0


def probes(table: LogSources, used: Iterable[LogSource]) -> tuple[Expression, Expression]:
    """Return the tests that an event is of no log source in `table`, and of none of those `used`."""
    sources = dict.fromkeys(used)
    return _of_none(table, [_ANY_WINDOWS, *table.where, *sources]), _of_none(table, list(sources))


def _of_none(table: LogSources, sources: list[LogSource]) -> Expression:
    tests = {source: table.expression_of(source) for source in sources}
    if tests.get(_ANY_WINDOWS) == And(()) and not any(map(_ANY_WINDOWS.is_part_of, table.assumed)):
        # Such rules run on every event, which is no sign that the event was understood.
        tests[_ANY_WINDOWS] = _HAS_CHANNEL
    return And(tuple(Not(test) for test in dict.fromkeys(tests.values()) if test is not None))
