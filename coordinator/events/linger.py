"""Lets a tenant's small publications share one decision and one commit, which are most of their cost.

While several processes of a tenant with queues `send` often, their replies name a common *beat*. Each client
keeps its events until the next beat, so its `flush` can end the wait. The batches of one beat arrive within a
few milliseconds, and only for those are they held here.

Other publications wait for nobody to come. But those that arrive during a commit of their tenant could not be
stored before its end, so they go together then.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from pubsub_cluster.coordinator.events.publish_queue import Publication

BEAT_S, LINGER_S = 0.035, 0.005  # together, the longest delay of an event
COMMIT_WAIT_S_MAX = 0.005  # a publication may not need the disk at all
BUSY_COUNT, BUSY_S = 16, 0.4  # two senders on every beat stay above this rate
HELD_MAX = 64  # more form large groups without any wait


@dataclass(slots=True)
class _Senders:
    """When a tenant's latest batches of `send` came, and from whom."""

    first_beat_s: float  # differs between tenants, whose batches cannot share a record
    latest: deque[tuple[float, str]] = field(default_factory=lambda: deque(maxlen=BUSY_COUNT))

    def are_busy(self, now_s: float) -> bool:
        oldest_s, publisher = self.latest[0]
        is_frequent = len(self.latest) == BUSY_COUNT and now_s - oldest_s < BUSY_S
        return is_frequent and any(other != publisher for _, other in self.latest)

    def last_beat_s(self, now_s: float) -> float:
        return now_s - (now_s - self.first_beat_s) % BEAT_S


class Linger:
    """Decides which waiting publications are held back. Tenants do not affect each other."""

    def __init__(self) -> None:
        self._senders: dict[str, _Senders] = {}  # by tenant, the latest last
        self._committing: dict[str, int] = {}  # each tenant's newest uncommitted record
        self._due_s = math.inf

    def sent(self, publication: Publication, is_on_beat: bool) -> None:
        """Take note of a small batch of `send` in a tenant with queues."""
        tenant, now_s = publication.tenant, publication.received_s
        senders = self._senders[tenant] = (
            self._senders.pop(tenant) if tenant in self._senders else _Senders(now_s)
        )
        senders.latest.append((now_s, publication.key[1]))
        publication.wants_beat = True
        if is_on_beat and senders.are_busy(now_s):
            publication.held_until_s = now_s + LINGER_S
        idlest = next(iter(self._senders))
        if now_s - self._senders[idlest].latest[-1][0] > BUSY_S:
            del self._senders[idlest]

    def beat(self, tenant: str, now_s: float) -> tuple[float, float] | None:
        """Return the seconds until a busy tenant's next beat, and between its beats."""
        senders = self._senders.get(tenant)
        if senders is None or not senders.are_busy(now_s):
            return None
        return senders.last_beat_s(now_s) + BEAT_S - now_s, BEAT_S

    def committing(self, tenant: str, record: int) -> None:
        """Take note of a record that a reply waits for."""
        self._committing[tenant] = record

    def committed(self, tenant: str, record: int) -> None:
        """Take note of the end of its commit."""
        if self._committing.get(tenant) == record:
            del self._committing[tenant]

    def release(self, tenant: str) -> None:
        """Let a tenant's publications go before the end of its current commit."""
        self._committing.pop(tenant, None)

    def held_publishers(self, waiting: Sequence[Publication], now_s: float) -> set[str]:
        """Return those whose publications stay. One that must go takes its tenant's others along."""
        due_s: dict[str, float] = {}
        for one in waiting:
            until_s = one.held_until_s
            if until_s == -math.inf and one.tenant in self._committing and not one.alone:
                until_s = one.received_s + COMMIT_WAIT_S_MAX
            due_s[one.tenant] = min(until_s, due_s.get(one.tenant, math.inf))
        self._due_s = min([at_s for at_s in due_s.values() if at_s > now_s], default=math.inf)
        return {one.key[1] for one in waiting if due_s[one.tenant] > now_s}

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until `held_publishers` must be asked again."""
        return max(self._due_s - now_s, 0.0)

    @property
    def is_holding(self) -> bool:
        """Whether `held_publishers` last returned any."""
        return self._due_s < math.inf
