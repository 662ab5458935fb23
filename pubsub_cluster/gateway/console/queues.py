"""What the Queues view shows, cut down to a size that a page can hold."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Literal, TypeAlias

import msgspec

from pubsub_cluster.base.errors import UnknownQueueError
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.client.queue_items import QueueItems
from pubsub_cluster.protocol.queues import RECEIVE_MAX

QUEUES_SHOWN = 100
NOTIFICATIONS_SHOWN, ALARMS_SHOWN = 20, 100
EVENT_BYTES_SHOWN = 4 << 10
IDLE_PER_S = 0.05
COUNTING_S_MAX = 3.0
Order: TypeAlias = Literal["attention", "backlog", "oldest", "name"]
_SUMMED = ("backlog", "leased", "dead_letters", "dropped", "refused", "queued_per_s", "acknowledged_per_s")
_PROBLEMS = {"suspended": 0, "full": 1, "failing": 2, "no_consumer": 3}
_SORT_KEYS: dict[Order, Callable[[dict[str, Any]], Any]] = {
    "attention": lambda one: (
        _PROBLEMS.get(one["state"], 4),
        not one["problems"],
        -one["dead_letters"],
        -one["backlog"],
    ),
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


async def at_stake(client: AsyncClient, id: str, owner: str, named: list[str] | None) -> dict[str, Any]:
    """Count a subscription's open alarms, and its waiting notifications that a change of it would withdraw.

    Neither is indexed by subscription, so counting stops after a while. Then ``is_complete`` is false.
    """
    found = {"alarms": 0, "waiting": 0, "is_complete": False}
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(COUNTING_S_MAX):
            # The others count too: an alert finishes in the queue where it began.
            for queue in sorted(await client.queue_list(), key=lambda one: one["name"] not in (named or ())):
                with contextlib.suppress(UnknownQueueError):
                    if queue["notify_cleared"] and queue["remembered"]:
                        found["alarms"] += await _count_alarms(client, queue["name"], id, owner)
                    elif _withdraws(queue):
                        found["waiting"] += await _count_waiting(client, queue["name"], id, owner)
            found["is_complete"] = True
    return found


def _withdraws(queue: dict[str, Any]) -> bool:
    is_checked = queue["key"] or queue["digest_s"] or queue["digest_at"]
    return bool(queue["backlog"] and is_checked and not queue["notify_cleared"])


async def _count_alarms(client: AsyncClient, name: str, id: str, owner: str) -> int:
    count, after = 0, None
    while True:
        alarms, after = await client.queue_active_page(name, owner, after=after, max=RECEIVE_MAX)
        count += sum(one.id == id for one in alarms)
        if after is None:
            return count


async def _count_waiting(client: AsyncClient, name: str, id: str, owner: str) -> int:
    count = after = 0
    while items := await client.queue_waiting(name, owner=owner, after=after, max=RECEIVE_MAX, raw=True):
        # A notification that another of the owner's subscriptions has found goes out anyway.
        count, after = count + sum(list(one.ids) == [id] for one in items), items[-1].sequence
    return count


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
    """Return the code of a queue's worst problem, or else what it is doing."""
    if queue["problems"]:
        return str(next(iter(queue["problems"])))
    if queue["acknowledged_per_s"] >= IDLE_PER_S:
        return "active"
    if not queue["backlog"]:
        return "empty"
    return "active" if queue["webhook"] or queue["consumers"] else "collecting"


def _shortened(event: bytes) -> str:
    return event[:EVENT_BYTES_SHOWN].decode(errors="ignore") + ("…" if len(event) > EVENT_BYTES_SHOWN else "")
