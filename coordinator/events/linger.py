"""Lets a tenant's small publications share one decision and one commit, which are most of their cost.

While several processes of a tenant with queues `send` often, their replies name a common *beat*. Each client
keeps its events until the next beat, so its `flush` can end the wait. The batches of one beat arrive within a
few milliseconds, and only for those are they held here.

Other publications that arrive during a commit of their tenant could not be stored before its end. If they
went right then, blocking publishers would take turns in two groups. So they also wait a moment for the
publishers that this commit has answered, if those have lately come back at once. A publisher that is far away
or has only one event is therefore never awaited. Only the number of publishers counts, not their names, so a
caller that uses several clients in turn does not wait for itself. Each wait lowers the rate of a publisher
in a *loop*, so that waits only for other loops, and not for one that sometimes comes back by chance.
"""

import math
from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from pubsub_cluster.coordinator.events.publish_queue import Publication

BEAT_S, LINGER_S = 0.035, 0.005  # together, the longest delay of an event
RETURN_S = 0.006  # for so long after a commit, its publishers are awaited
PROMPT_FOR_S = 0.25  # after a publisher has come back within that time
LOOP_RETURNS = 8  # so many such returns in a row are no chance
COMMIT_WAIT_S_MAX = 0.009  # for the commit and its publishers together; the poll may add a millisecond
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


@dataclass(slots=True)
class _Returns:
    """When a commit last answered a publisher, and when that last came back within `RETURN_S`."""

    answered_s: float = -math.inf
    prompt_s: float = -math.inf
    in_a_row: int = 0


class Linger:
    """Decides which waiting publications are held back. Tenants do not affect each other."""

    def __init__(self) -> None:
        self._senders: dict[str, _Senders] = {}  # by tenant, the latest last
        self._committing: dict[str, int] = {}  # each tenant's newest uncommitted record
        self._returns: OrderedDict[str, _Returns] = OrderedDict()  # by publisher, the latest answered last
        self._awaited: dict[str, tuple[float, int]] = {}  # by tenant: until when, and how many publishers
        self._due_s = math.inf

    def arrived(self, publication: Publication) -> None:
        """Take note of a small publication that follows no beat."""
        if (returns := self._returns.get(publication.key[1])) is None:
            return
        if publication.received_s < returns.answered_s + RETURN_S:
            returns.prompt_s, returns.in_a_row = publication.received_s, returns.in_a_row + 1
        else:
            returns.in_a_row = 0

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

    def committed(
        self, record: int, answered: Sequence[Publication], waiting: Iterable[Publication], now_s: float
    ) -> None:
        """Take note of the end of its commit, which answers some publications of one tenant."""
        tenant = answered[0].tenant
        if self._committing.get(tenant) == record:
            del self._committing[tenant]
        present, prompt = {one.key[1] for one in waiting if one.tenant == tenant}, set[str]()
        for publisher in [one.key[1] for one in answered]:
            returns = self._returns[publisher] = self._returns.pop(publisher, _Returns())
            returns.answered_s = now_s
            if now_s < returns.prompt_s + PROMPT_FOR_S:
                prompt.add(publisher)
        while next(iter(self._returns.values())).answered_s < now_s - PROMPT_FOR_S:
            self._returns.popitem(last=False)
        expected = present | ({one for one in present | prompt if self._is_in_loop(one)} or prompt)
        if len(expected) > 1:
            self._awaited[tenant] = now_s + RETURN_S, len(expected)

    def _is_in_loop(self, publisher: str) -> bool:
        return publisher in self._returns and self._returns[publisher].in_a_row >= LOOP_RETURNS

    def release(self, tenant: str) -> None:
        """Let a tenant's publications go without waiting for its commit or its publishers."""
        self._committing.pop(tenant, None)
        self._awaited.pop(tenant, None)

    def held_publishers(self, waiting: Sequence[Publication], now_s: float) -> set[str]:
        """Return those whose publications stay. One that must go takes its tenant's others along."""
        due_s: dict[str, float] = {}
        for tenant, (end_s, count) in list(self._awaited.items()):
            if now_s >= end_s or len({one.key[1] for one in waiting if one.tenant == tenant}) >= count:
                del self._awaited[tenant]
        for one in waiting:
            until_s = one.held_until_s
            if until_s == -math.inf and not one.alone:
                until_s = min(self._gathers_until_s(one.tenant), one.received_s + COMMIT_WAIT_S_MAX)
            due_s[one.tenant] = min(until_s, due_s.get(one.tenant, math.inf))
        for tenant in [tenant for tenant in self._awaited if due_s.get(tenant, math.inf) <= now_s]:
            del self._awaited[tenant]  # the others have left, so the rest must not wait for them
        self._due_s = min([at_s for at_s in due_s.values() if at_s > now_s], default=math.inf)
        return {one.key[1] for one in waiting if due_s[one.tenant] > now_s}

    def _gathers_until_s(self, tenant: str) -> float:
        if tenant in self._committing:
            return math.inf
        return self._awaited[tenant][0] if tenant in self._awaited else -math.inf

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until `held_publishers` must be asked again."""
        return max(self._due_s - now_s, 0.0)

    @property
    def is_holding(self) -> bool:
        """Whether `held_publishers` last returned any."""
        return self._due_s < math.inf
