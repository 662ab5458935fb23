"""Recoveries while a rule is paused, expired or left out by its queue.

Its owner hears nothing then, and the alarm stays open. But the next failure must not count as a repeat. So
the alert is *outdated*: it loses its checksum, and is then treated like one from before an edit.
"""

from __future__ import annotations

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import U8

TESTED_PER_KEY_MAX = 1_000
"""Such rules have no index. If a key has more of them, any event counts as a recovery."""
_CHECKSUM = np.uint64(2**32 - 1)


def outdated(rule: U8) -> U8:
    """Return `Alerts.rule` without the checksum."""
    return rule & ~_CHECKSUM


def is_outdated(rule: U8) -> Mask:
    """Return which values of `Alerts.rule` have no checksum."""
    found: Mask = rule & _CHECKSUM == 0
    return found


def is_tested(keys: U8) -> Mask:
    """Return which alarms to test, given the key of each."""
    _, key_idx, counts = np.unique(keys, return_inverse=True, return_counts=True)
    return counts[key_idx] <= TESTED_PER_KEY_MAX
