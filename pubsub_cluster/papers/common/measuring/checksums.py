"""An order-independent checksum of each event's matches.

It is the wrapping sum of one 64-bit value per subscription. The low 24 bits count the matches and the other
40 hash them.
"""

from collections.abc import Iterable
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.common.workloads.rules import Events, Rules, matching

COUNT_BITS = 24
MULTIPLIER = 0x2545F4914F6CDD1D


class WrongAnswer(AssertionError):
    """A benchmark matched other subscriptions than expected."""


def mark(row: Any) -> Any:
    """Return the marks of an int64 array of subscription numbers; compiled, it also takes one number."""
    mixed = (row + 1) * MULTIPLIER
    mixed = (mixed ^ (mixed >> 29)) * MULTIPLIER
    return (mixed >> COUNT_BITS << COUNT_BITS) + 1


def of_rows(offsets: Any, rows: Any) -> I8:
    """Return the checksums where event i matched ``rows[offsets[i]:offsets[i + 1]]``."""
    sums = np.zeros(len(rows) + 1, np.int64)
    np.cumsum(mark(rows.astype(np.int64)), out=sums[1:])
    at_offsets: I8 = sums[offsets]
    return np.diff(at_offsets)


def of_pairs(events: Any, rows: Any, event_count: int) -> I8:
    """Return the checksums of (event, subscription) pairs."""
    sums = np.zeros(event_count, np.int64)
    np.add.at(sums, events, mark(rows.astype(np.int64)))
    return sums


def of_lists(matches: Iterable[Any]) -> I8:
    """Return the checksums of one sequence of subscription numbers per event."""
    return np.array([mark(np.array(rows, np.int64)).sum() for rows in matches], np.int64)


def of_replies(replies: Iterable[Any]) -> I8:
    """Return the checksums of `Matches` from a cluster that gave subscription n the handle n + 1."""
    return np.concatenate([of_rows(matches.offsets, matches.handles - 1) for matches in replies])


def match_counts(sums: I8) -> I8:
    """Return how many subscriptions each event matched."""
    return sums & ((1 << COUNT_BITS) - 1)


def compare(name: str, found: I8, expected: I8, first: int = 0) -> None:
    """Raise `WrongAnswer` unless the checksums, of events numbered from `first`, are equal."""
    if len(found) != len(expected):
        raise WrongAnswer(f"{name}: {len(found)} events answered of {len(expected)}")
    if not np.array_equal(found, expected):
        at = int(np.argmax(found != expected))
        raise WrongAnswer(
            f"{name}: event {first + at} matched the wrong subscriptions "
            f"({match_counts(found)[at]} found, {match_counts(expected)[at]} expected)"
        )


def confirm(found: I8, rules: Rules, events: Events, stop: int, first: int = 0) -> None:
    """Raise `WrongAnswer` unless brute force agrees on events [first, stop)."""
    expected = of_lists(matching(rules, row) for row in events.value[first:stop])
    compare("against brute force", found[first:stop], expected, first)
