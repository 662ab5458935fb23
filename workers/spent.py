"""What tests of patterns, comparisons and checks have cost; `matching.costs` attributes it to rules."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8

STEP_NS = 4.0
"""Kernels count their steps, since reading a clock would take longer than most tests.

A step is an instruction of a check, an entry of an event, or a few bytes that a pattern reads. Depending
on the test, it takes from half to four times this long.
"""


class Spent(NamedTuple):
    """A number of tests, and their time by bit, predicate or row. A key may occur more than once."""

    test_count: int
    keys: I8
    ns: F8

    @classmethod
    def of_steps(cls, test_count: int, keys: I8, steps: I8) -> Spent:
        """Return the work of a kernel."""
        return cls(test_count, keys, steps.astype(np.float64) * STEP_NS)

    @classmethod
    def of_times(cls, ns: Mapping[int, int]) -> Spent:
        """Return the time of tests in Python, which a kernel has counted already."""
        return cls(0, np.fromiter(ns, np.int64, len(ns)), np.fromiter(ns.values(), np.float64, len(ns)))

    @classmethod
    def shared(cls, keys: I4, ns: int) -> Spent:
        """Return a time divided equally among some keys."""
        count = len(keys) if ns else 0
        return cls(0, keys[:count].astype(np.int64), np.full(count, ns / max(count, 1)))

    @classmethod
    def joined(cls, parts: Sequence[Spent]) -> Spent:
        """Return the sum of parts with the same kind of key; each key occurs once."""
        test_count, keys, ns = cls.chained(parts)
        distinct, at = np.unique(keys, return_inverse=True)
        return cls(test_count, distinct, np.bincount(at, ns).astype(np.float64))

    @classmethod
    def chained(cls, parts: Sequence[Spent]) -> Spent:
        """As `joined`, but without sorting, so that a key may occur more than once."""
        keys = np.concatenate([np.zeros(0, np.int64), *(part.keys for part in parts)])
        ns = np.concatenate([np.zeros(0), *(part.ns for part in parts)])
        return cls(sum(part.test_count for part in parts), keys, ns)

    def renumbered(self, number: I4) -> Spent:
        """Return the same with ``number[key]`` as keys."""
        return self._replace(keys=number[self.keys].astype(np.int64))
