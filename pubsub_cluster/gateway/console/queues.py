"""What the Queues view shows, cut down to a size that a page can hold."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Literal, TypeAlias

import msgspec

from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.client.queue_items import QueueItems
from pubsub_cluster.coordinator.queues.backlog.digest_times import next_local_time

QUEUES_SHOWN = 100
NOTIFICATIONS_SHOWN, ALARMS_SHOWN = 20, 100
EVENT_BYTES_SHOWN = 4 << 10
FAILING_S = 60.0
IDLE_PER_S = 0.05
LISTING_S = 2.0  # how old the figures may be by the time they are used
Order: TypeAlias = Literal["attention", "backlog", "oldest", "name"]
_SUMMED = ("backlog", "leased", "dead_letters", "dropped", "refused", "queued_per_s", "acknowledged_per_s")
_PROBLEMS = {"suspended": 0, "full": 1, "failing": 2, "no consumer": 3}
_SORT_KEYS: dict[Order, Callable[[dict[str, Any]], Any]] = {
    "attention": lambda one: (_PROBLEMS.get(one["state"], 4), -one["dead_letters"], -one["backlog"]),
    "backlog": lambda one: -one["backlog"],
    "oldest": lambda one: -(one["oldest_age_s"] or 0),
    "name": lambda one: one["name"],
}


async def overview(client: AsyncClient, query: str, order: Order) -> dict[str, Any]:
    """Return the totals of all queues, and the first of those whose name contains `query`."""
    queues = await client.queue_list()
    totals = {name: sum(one[name] for one in queues) for name in _SUMMED}
    totals["count"] = len(queues)
    totals["suspended"] = sum(bool(one["suspended"]) for one in queues)
    totals["oldest_age_s"] = max((one["oldest_age_s"] or 0 for one in queues if one["backlog"]), default=None)
    text = query.strip().lower()
    found = [one | {"state": _state(one)} for one in queues if text in one["name"].lower()]
    found.sort(key=_SORT_KEYS[order])
    return {"totals": totals, "found": len(found), "items": found[:QUEUES_SHOWN]}


async def details(client: AsyncClient, name: str, after: int) -> dict[str, Any]:
    """Return a queue, and a page of its dead letters with their events as text."""
    queue = await client.queue_get(name)
    queue["state"] = _state(queue)
    if owners := queue.pop("owners"):
        queue |= {"owner_count": len(owners), "first_owner": owners[0]}
    letters, following = await _page(partial(client.queue_dead_letters, name), after)
    return {"queue": queue, "dead_letters": letters, "next": following}


async def waiting(client: AsyncClient, name: str, owner: str, after: int) -> dict[str, Any]:
    """Return a page of a queue's waiting notifications, of one owner if that is not empty."""
    items, following = await _page(partial(client.queue_waiting, name, owner=owner or None), after)
    return {"items": items, "next": following}


async def active(client: AsyncClient, name: str, owner: str, after: str) -> dict[str, Any]:
    """Return a page of a queue's open alarms. Keys are text, since JavaScript rounds large integers."""
    alarms, following = await client.queue_active_page(
        name, owner or None, after=after or None, max=ALARMS_SHOWN
    )
    items = [
        msgspec.structs.asdict(one)
        | {"key": None if one.key is None else _shortened(msgspec.json.encode(one.key))}
        for one in sorted(alarms, key=lambda one: one.since or 0)
    ]
    return {"items": items, "next": following}


async def _page(read: Callable[..., Awaitable[QueueItems]], after: int) -> tuple[list[Any], int | None]:
    """Return some notifications, and the `after` of the next page if there is one."""
    items = await read(after=after, max=NOTIFICATIONS_SHOWN, raw=True)
    shown = [
        {key: getattr(item, key) for key in ("sequence", "owner", "matched_at", "attempt", "error")}
        | {"event": _shortened(bytes(item.event))}
        | ({"state": item.state} if item.state else {})
        for item in items
    ]
    has_more = bool(items and await read(after=items[-1].sequence, max=1, raw=True))
    return shown, items[-1].sequence if has_more else None


def _state(queue: dict[str, Any]) -> str:
    if queue["suspended"]:
        return "suspended"
    if queue["backlog"] + queue["dead_letters"] >= queue["backlog_max"]:
        return "full"
    is_idle = queue["acknowledged_per_s"] < IDLE_PER_S
    error_age_s = time.time() - queue["last_error"]["at"] / 1e6 if queue["last_error"] else math.inf
    if not queue["backlog"]:
        if is_idle and queue["dead_letters"]:
            return "failing" if error_age_s < FAILING_S else "dead letters"
        return "empty" if is_idle else "active"
    # What failed may still be waiting; retries can be hours apart.
    if error_age_s <= (queue["oldest_age_s"] or 0) + LISTING_S and (error_age_s < FAILING_S or is_idle):
        return "failing"
    if queue["webhook"] or queue["consumers"]:
        return "active"
    return "collecting" if _is_collecting(queue) else "no consumer"


def _is_collecting(queue: dict[str, Any]) -> bool:
    """Return whether even the oldest notification still waits for its digest, so no consumer is needed."""
    now_s, age_s = time.time(), queue["oldest_age_s"] or 0
    if queue["digest_at"] is None:
        return bool(age_s < queue["digest_s"])
    return now_s < next_local_time(queue["digest_at"], queue["time_zone"], int(now_s - age_s))


def _shortened(event: bytes) -> str:
    return event[:EVENT_BYTES_SHOWN].decode(errors="ignore") + ("…" if len(event) > EVENT_BYTES_SHOWN else "")
