"""Checks the logs of durable receivers for `tests/faults/durable.py`."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple


class Key(NamedTuple):
    """The identity of a notification."""

    publisher: str
    batch_id: str
    event_index: int


class Line(NamedTuple):
    """A notification as a receiver logged it.

    Attributes
    ----------
    process : str
        The receiver process, which changes with each kill.
    value : int
        Of the event's attribute.
    dropped : int
        The reported number of losses before it.
    """

    process: str
    sequence: int
    key: Key
    value: int
    dropped: int


def judge(
    sent: dict[Key, int], answered: set[Key], heard: Iterable[Line], deaths: int
) -> tuple[Counter[str], list[str]]:
    """Check one receiver's log; return counts and violations.

    Parameters
    ----------
    sent : dict of Key to int
        Every event that it may receive, and its value.
    answered : set of Key
        The events of answered batches, which it must receive.
    heard : iterable of Line
        In the order in which they were written.
    deaths : int
        Of the coordinator and of this receiver: without any, nothing may come twice.
    """
    counts: Counter[str] = Counter()
    violations: list[str] = []
    last: dict[str, int] = defaultdict(int)
    seen: Counter[Key] = Counter()
    for line in heard:
        counts["notifications"] += 1
        seen[line.key] += 1
        if line.key not in sent:
            violations.append(f"{line.key} was never published, or not for this owner")
        elif sent[line.key] != line.value:
            violations.append(f"{line.key} has the value {line.value}, published was {sent[line.key]}")
        if line.sequence <= last[line.process]:
            violations.append(
                f"{line.key}: sequence {line.sequence} after {last[line.process]} in one process"
            )
        last[line.process] = line.sequence
        if line.dropped:
            violations.append(f"{line.key}: {line.dropped} are reported lost before it")
    lost = answered - seen.keys()
    counts["lost"] = len(lost)
    violations += [f"{key} was answered, and is lost" for key in sorted(lost)]
    counts["repeated"] = seen.total() - len(seen)
    if counts["repeated"] and not deaths:
        violations.append(f"{counts['repeated']} repeats without a death")
    return counts, violations
