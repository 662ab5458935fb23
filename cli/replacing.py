"""``load --replace``: updates the subscriptions whose ids exist."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import DuplicateIdError, PubSubError
from pubsub_cluster.language.record import name_text

if TYPE_CHECKING:
    from pubsub_cluster.client import Client, Subscription


def replace_existing(
    client: Client,
    items: list[dict[str, Any]],
    results: list[Subscription | PubSubError],
) -> int:
    """Retry duplicate ids as updates, patch `results` in place and return the number updated.

    An item that names another owner stays refused: the present owner would get its notifications.
    """
    places = [i for i, result in enumerate(results) if isinstance(result, DuplicateIdError)]
    owned = [i for i in places if items[i].get("owner") is not None]
    refused: dict[int, PubSubError] = {}
    for i, old in zip(
        owned, client.describe_many([items[i]["id"] for i in owned]) if owned else (), strict=True
    ):
        if isinstance(old, PubSubError):
            refused[i] = old
        elif old["owner"] != name_text(items[i]["owner"]):
            remedy = "An owner cannot be changed: unsubscribe it first."
            refused[i] = DuplicateIdError("this id has another owner", seen=old["owner"], remedy=remedy)
    places = [i for i in places if i not in refused]
    # An update keeps the owner, and the wire does not let it name one.
    changed = [{name: x for name, x in items[i].items() if name != "owner"} for i in places]
    updated = client.update_many(changed, strict=False) if changed else []
    for i, result in (*refused.items(), *zip(places, updated, strict=True)):
        results[i] = result
    return sum(not isinstance(result, PubSubError) for result in updated)
