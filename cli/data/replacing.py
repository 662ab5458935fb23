"""``load --replace``: updates the subscriptions whose ids exist."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import DuplicateIdError, PubSubError

if TYPE_CHECKING:
    from pubsub_cluster.client import Client, Subscription


def replace_existing(
    client: Client,
    items: list[dict[str, Any]],
    results: list[Subscription | PubSubError],
    on_other_owner: Callable[[int, str], None],
) -> int:
    """Retry duplicate ids as updates, patch `results` in place and return the number updated.

    `on_other_owner` takes the position of an item whose owner was ignored, and a warning.
    """
    places = [i for i, result in enumerate(results) if isinstance(result, DuplicateIdError)]
    if not places:
        return 0
    # An update keeps the owner, and the wire does not let it name one.
    changed = [{name: x for name, x in items[i].items() if name != "owner"} for i in places]
    for i, result in zip(places, client.update_many(changed, strict=False), strict=True):
        results[i] = result
    replaced = [i for i in places if not isinstance(results[i], PubSubError)]
    owned = [i for i in replaced if items[i].get("owner") is not None]
    described = client.describe_many([items[i]["id"] for i in owned]) if owned else []
    for i, old in zip(owned, described, strict=True):
        if isinstance(old, dict) and old["owner"] != items[i]["owner"]:
            on_other_owner(
                i,
                f"{old['id']} was replaced, but keeps its owner {old['owner']}. "
                f"To give it to {items[i]['owner']}, unsubscribe it and load it again.",
            )
    return len(replaced)
