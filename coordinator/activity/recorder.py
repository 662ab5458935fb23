"""Records finished batches and answers `history` and `tail`.

The whole cluster's history is always recorded. A named tenant's history, and any tail, start with the first
request for them and are dropped when the requests stop, so they cost nothing while nobody looks.
"""

import time
from collections import deque
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import CallerError, UnknownIdError
from pubsub_cluster.base.tenants import DEFAULT_TENANT, qualified
from pubsub_cluster.coordinator.activity.tail import Tail, TailFilter
from pubsub_cluster.coordinator.events.open_batch import Answered, OpenBatch
from pubsub_cluster.coordinator.scheduling.worker_pool import PoolManager
from pubsub_cluster.language.names import check_name
from pubsub_cluster.protocol.replies import LatestEvents, Timeline
from pubsub_cluster.registry.registry import Registry

MARKS_MAX = 1_000
TAIL_IDLE_S = 5.0
TAILS_MAX = 8  # different filters of one tenant
HISTORY_S = 900
LATENCIES_SORTED_MAX = 2_000


class Point(NamedTuple):
    """One second with traffic. Latencies are per publish request, from its arrival until it is matched."""

    second: int
    events: int
    matches: int
    p50_ms: float
    p99_ms: float


class History:
    """Throughput and latency for each of the last seconds. The time of requests must not decrease."""

    def __init__(self, first_second: int) -> None:
        self.first_second = self._second = first_second
        self._points: deque[Point] = deque(maxlen=HISTORY_S)
        self._events = self._matches = 0
        self._latencies_s: list[float] = []

    def add(self, second: int, events: int, matches: int, latencies_s: list[float]) -> None:
        """Count finished requests."""
        if second > self._second:
            self._advance(second)
        self._events += events
        self._matches += matches
        self._latencies_s += latencies_s

    def between(self, first: int, current: int) -> list[Point]:
        """Return the seconds with traffic from `first` on, without the unfinished `current` one."""
        if current > self._second:
            self._advance(current)
        return [point for point in self._points if point.second >= first]

    def _advance(self, second: int) -> None:
        if self._latencies_s:
            ordered = sorted(self._latencies_s[:: 1 + len(self._latencies_s) // LATENCIES_SORTED_MAX])
            p50, p99 = (round(1e3 * ordered[int(share * len(ordered))], 3) for share in (0.5, 0.99))
            self._points.append(Point(self._second, self._events, self._matches, p50, p99))
        self._second, self._events, self._matches, self._latencies_s = second, 0, 0, []


class ActivityRecorder:
    """Histories and tails by tenant."""

    def __init__(self, pools: PoolManager) -> None:
        self._pools = pools
        self._size = pools.pool.shards, pools.pool.replica_count
        self._epoch_s = time.time() - time.monotonic()  # wall time that never steps back
        self._cluster = History(int(self._now_s()))
        self._marks: deque[dict[str, Any]] = deque(maxlen=MARKS_MAX)
        self._histories: dict[str, tuple[History, float]] = {}  # each with its expiry time
        self._tails: dict[str, dict[str, tuple[Tail, float]]] = {}  # then by filter, least recent first

    def _now_s(self) -> float:
        return self._epoch_s + time.monotonic()

    def mark(self, kind: str, **details: int) -> None:
        """Record a change that may affect throughput."""
        self._marks.append({"at_s": self._now_s(), "kind": kind, **details})

    def add(self, finished: list[tuple[OpenBatch, Answered, float]]) -> None:
        """Record matched batches, each with its replies and its monotonic time."""
        for batch, answered, clock_s in finished:
            now_s = self._epoch_s + clock_s
            latencies_s = [clock_s - publication.received_s for publication in batch.group]
            events = batch.event_count - len(batch.refused)
            self._cluster.add(int(now_s), events, batch.match_count, latencies_s)
            if self._histories or self._tails:
                self._add_by_tenant(batch, answered, latencies_s, now_s)

    def _add_by_tenant(
        self, batch: OpenBatch, answered: Answered, latencies_s: list[float], now_s: float
    ) -> None:
        match_counts = batch.match_counts()
        for number, span in enumerate(batch.spans()):
            publication, reply = answered[number]
            if reply.error is not None:
                continue
            tenant, refused = publication.tenant, list(batch.refused_between(*span))
            events = publication.form.event_count - len(refused)
            if tenant in self._histories:
                self._histories[tenant][0].add(
                    int(now_s), events, match_counts[number], [latencies_s[number]]
                )
            for tail, _ in self._tails.get(tenant, {}).values():
                tail.published_count += events
                if tail.wants(now_s):
                    tail.add(publication, batch.runs_between(*span), refused, batch.catalogue, now_s)

    def tick(self) -> None:
        """Mark a resize once its workers are ready, and drop what nobody has asked for lately."""
        pool = self._pools.pool
        if (pool.shards, pool.replica_count) != self._size and all(one.ready for one in pool.members):
            self._size = pool.shards, pool.replica_count
            self.mark("resize", shards=pool.shards, replicas=pool.replica_count)
        self._histories = self._unexpired(self._histories)
        self._tails = {
            tenant: left for tenant, tails in self._tails.items() if (left := self._unexpired(tails))
        }

    def _unexpired[Watched: (History, Tail)](
        self, watched: dict[str, tuple[Watched, float]]
    ) -> dict[str, tuple[Watched, float]]:
        return {key: entry for key, entry in watched.items() if entry[1] > self._now_s()}

    def history(self, tenant: str, since: int) -> Timeline:
        """Return the reply to `history`. Like `status`, it covers the cluster for the default tenant."""
        history, marks, current = self._cluster, list(self._marks), int(self._now_s())
        if tenant != DEFAULT_TENANT:
            history = self._histories[tenant][0] if tenant in self._histories else History(current)
            self._histories[tenant], marks = (history, current + HISTORY_S), []
        first = min(current, max(since, history.first_second, current - HISTORY_S))
        return {
            "since": first,
            "until": current,
            "points": [point._asdict() for point in history.between(first, current)],
            "marks": [mark for mark in marks if first <= mark["at_s"] < current],
        }

    def tail(
        self, registry: Registry, tenant: str, after: int, words: tuple[str, ...], id: object, owner: object
    ) -> LatestEvents:
        """Return the sampled events that pass a filter; raises `CallerError`."""
        selecting = _filter(registry, tenant, words, id, owner)
        tails, key = self._tails.setdefault(tenant, {}), repr([words, id, owner])
        tail = tails.pop(key)[0] if key in tails else Tail(self._now_s())
        if len(tails) == TAILS_MAX:
            del tails[next(iter(tails))]
        tails[key], tail.filter = (tail, self._now_s() + TAIL_IDLE_S), selecting
        return {"events": tail.after(after), "since": tail.since_us, "published": tail.published_count}


def _filter(registry: Registry, tenant: str, words: tuple[str, ...], id: object, owner: object) -> TailFilter:
    handle = number = None
    if id is not None:
        try:
            handle = registry.live(qualified(tenant, id))[2].handle
        except UnknownIdError as error:
            error.seen = id
            raise
    if owner is not None:
        name = check_name(qualified(tenant, owner), what="owner", limits=registry.limits)
        number = registry.catalogue.owner_number(name)
        if number is None:
            raise CallerError("no subscription has this owner", seen=owner)
    return TailFilter(words, handle, number)
