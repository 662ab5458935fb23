"""Pages of subscriptions with their match counts. No request reads the whole catalogue."""

import asyncio
import time
from typing import Any

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.api.subscriptions import present_state
from pubsub_cluster.gateway.console.expression_text import summary
from pubsub_cluster.protocol.messages import query_words

PAGE_ITEMS = 50
SEARCH_S_MAX = 1.5
PAUSE_S = 0.002  # between steps, so that publishers go first


async def search(client: AsyncClient, query: str, owner: str, after: int, limits: Limits) -> dict[str, Any]:
    """Scan until a page is full or the time is up. A subscription whose id is the query comes first."""
    items = await described(client, [query]) if query and not after else []
    items = [item for item in items if owner in ("", item["owner"])]
    following: int | None = after
    scanned, deadline_s = 0, time.monotonic() + SEARCH_S_MAX
    while following is not None and len(items) < PAGE_ITEMS and time.monotonic() < deadline_s:
        step = await scan_step(client, query, owner, following, PAGE_ITEMS - len(items))
        items += [item for item in step["items"] if item["id"] != query]
        following, scanned = step["next"], scanned + step["scanned"]
        await asyncio.sleep(PAUSE_S)
    counters = await client.stats("subscription", [item["id"] for item in items])
    found = {
        one["id"]: one
        for one in await client.describe_many(item["id"] for item in items)
        if isinstance(one, dict)
    }
    # `clear_when` comes only with the expressions. They may not all fit in a reply, hence both requests.
    found |= {one["id"]: one for one in await described(client, list(found))}
    items = [found[item["id"]] | item for item in items if item["id"] in found]
    rows = await asyncio.to_thread(_rows, items, counters, limits)
    return {"items": rows, "next": following, "scanned": scanned}


async def scan_step(client: AsyncClient, query: str, owner: str, after: int, limit: int) -> dict[str, Any]:
    """As `Client.search`. With an owner, no other owner's expression is read."""
    if not owner:
        return await client.search(query, after=after, limit=limit)
    listed, following = await client.description_page(after, limit, owner=owner)
    words, items = query_words(query), []
    for one in listed:
        written = msgspec.json.encode([one["expr"], one.get("clear_when", "")]).decode()
        text = f"{one['id']} {owner} {written}".replace("\\", "").casefold()
        if all(word in text for word in words):
            items.append({"id": one["id"], "owner": owner, "expr": one["expr"]})
    return {"items": items, "next": following, "scanned": len(listed)}


async def summaries(client: AsyncClient, ids: list[str], limits: Limits) -> dict[str, dict[str, Any]]:
    """Return the shortened expressions of some subscriptions, by id."""
    items = await described(client, ids)
    return await asyncio.to_thread(lambda: {one["id"]: summary(one["expr"], limits) for one in items})


async def most_matched(client: AsyncClient, limits: Limits) -> dict[str, Any]:
    """Return the subscriptions that matched most often, as a single page of `search`."""
    counters = await client.stats("subscription", top=PAGE_ITEMS)
    items = await described(client, [one["id"] for one in counters])
    return {"items": await asyncio.to_thread(_rows, items, counters, limits), "next": None, "scanned": 0}


async def described(client: AsyncClient, ids: list[str]) -> list[dict[str, Any]]:
    """Return those of the subscriptions that exist and that the caller may see."""
    found = await client.describe_many(ids, expressions=True)
    return [one for one in found if not isinstance(one, PubSubError)]


def _rows(
    items: list[dict[str, Any]], counters: list[dict[str, Any]], limits: Limits
) -> list[dict[str, Any]]:
    by_id = {one["id"]: one for one in counters}
    return [
        by_id[item["id"]]
        | summary(item["expr"], limits)
        | {"state": present_state(item), "queue": item["queue"]}
        | ({"clear_when": summary(item["clear_when"], limits)["text"]} if "clear_when" in item else {})
        for item in items
        if item["id"] in by_id
    ]
