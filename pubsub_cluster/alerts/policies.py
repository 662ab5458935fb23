"""Looks up the `Policy`, or alert settings, of each queue that has a key or a cooldown.

The settings are also offered as columns, so that NumPy can select among the alerts of many queues at once.
Alerts may outlast their queue, so a deleted queue has a policy too, which remembers nothing.
"""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.transitions import Now, Policy, Stored
from pubsub_cluster.base.arrays import I8, U4

_DELETED = Policy()


class Policies:
    """Policies by queue number.

    To select among many alerts, NumPy needs the settings as columns. A queue's *slot* is its index in such a
    column. The last slot is for all queues that no longer exist.
    """

    def __init__(self, policies: Mapping[int, Policy]) -> None:
        self._policies = dict(sorted(policies.items()))
        self._numbers = np.array([*self._policies, 2**32], np.int64)
        self._columns: dict[str, npt.NDArray[Any]] = {}
        self.any_listens = any(policy.listens for policy in policies.values())

    def __len__(self) -> int:
        return len(self._policies)

    def of(self, queue: int) -> Policy:
        """Return a queue's policy. That of a deleted queue remembers nothing."""
        return self._policies.get(queue, _DELETED)

    def slots(self, queues: U4) -> I8:
        """Return the slot of each queue number."""
        slots = self._numbers.searchsorted(queues)
        return np.where(self._numbers[slots] == queues, slots, len(self))

    def column(self, name: str) -> npt.NDArray[Any]:
        """Return an attribute of `Policy` for each slot."""
        if name not in self._columns:
            policies = [*self._policies.values(), _DELETED]
            self._columns[name] = np.array([getattr(policy, name) for policy in policies])
        return self._columns[name]

    def apply(self, function: Callable[[Policy, Stored, Now], Any], alerts: Alerts, now: Now) -> I8:
        """Return the number, or tuple of numbers, that a function gives for each alert.

        Alerts that one batch has written mostly have the same state, and then share one call.
        """
        distinct, indices = alerts.distinct_states()
        results = [function(self.of(queue), stored, now) for queue, stored in distinct]
        return np.array(results, np.int64)[indices]

    def select(self, test: Callable[[Policy, Stored, Now], bool], alerts: Alerts, now: Now) -> Mask:
        """Return which alerts pass a test, such as `transitions.is_due`."""
        return self.apply(test, alerts, now).astype(np.bool_)
