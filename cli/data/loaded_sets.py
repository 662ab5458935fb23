"""``load``: puts subscriptions back into the sets that ``list`` printed for them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.data.listing import described, line_of

if TYPE_CHECKING:
    from pubsub_cluster.client import Client


def restore_set(client: Client, name: str, ids: list[str]) -> str | None:
    """Make a set of loaded subscriptions, or return a warning about those that remain outside it.

    An existing set is left alone, because `apply` would remove its other members.
    """
    pages = described(client, dict.fromkeys(ids))
    outside = [one for page in pages for _, one in page if isinstance(one, dict) and one["set"] != name]
    if not outside:
        return None
    try:
        if name not in client.sets():
            client.apply(name, [line_of(one | {"set": None}) for one in outside], adopt=True)
            return None
        reason = "the set exists already"
    except CallerError as error:
        reason = error.condition
    return (
        f"loaded subscriptions ({len(outside):,}), such as {outside[0]['id']}, are not in their set {name}: "
        f"{reason}. Use `apply --adopt` with all rules of the set."
    )
