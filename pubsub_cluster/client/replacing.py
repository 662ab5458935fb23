"""Creates subscriptions, or replaces those whose id exists. The cluster has no request that does both."""

from collections.abc import Callable, Mapping, Sequence, Set
from typing import Any

from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    ForbiddenError,
    PreconditionError,
    PubSubError,
    UnknownIdError,
)
from pubsub_cluster.calls.changes import Subscription, replacement, replacing_without_id
from pubsub_cluster.client.catalogue import CatalogueCalls
from pubsub_cluster.language.record import name_text

ATTEMPTS_MAX = 10
CONFLICTS = DuplicateIdError, UnknownIdError, PreconditionError
"""The errors of a change whose subscription was created, removed or changed since it was read."""


async def create_or_replace(
    catalogue: CatalogueCalls,
    items: Sequence[Mapping[str, Any]],
    retained: int,
    replaceable: Set[str] | None = None,
    check_revision: Callable[[int | None], None] | None = None,
) -> list[tuple[Subscription | PubSubError, bool]]:
    """Return the result of each item, and whether its id existed.

    Parameters
    ----------
    catalogue : CatalogueCalls
    items : sequence of mapping
    retained : int
    replaceable : set of str, optional
        The ids that may be replaced; by default all, and then each item needs one.
    check_revision : callable, optional
        Takes the revision that an item would replace, or None, and raises to prevent the change.
    """
    results: dict[int, tuple[Subscription | PubSubError, bool]] = {}
    given = [name_text(item.get("id")) if isinstance(item, Mapping) else None for item in items]
    ids = {
        at: id
        for at, id in enumerate(given)
        if isinstance(id, str) and (replaceable is None or id in replaceable)
    }
    if replaceable is None:
        results = {at: (replacing_without_id(), False) for at, id in enumerate(given) if id is None}
    pending = [at for at in range(len(items)) if at not in results]
    for _ in range(ATTEMPTS_MAX):
        named = [at for at in pending if at in ids]
        found = dict(zip(named, await catalogue.describe([ids[at] for at in named], False), strict=True))
        new, updates = {}, {}
        for at in pending:
            old = found.get(at)
            if isinstance(old, ForbiddenError):
                results[at] = old, True
                continue
            if check_revision is not None:
                check_revision(old["revision"] if isinstance(old, dict) else None)
            if not isinstance(old, dict):
                new[at] = items[at]
                continue
            try:
                updates[at] = replacement(items[at], old["owner"])
            except CallerError as error:
                results[at] = error.detached(), True
                continue
            if check_revision is not None:
                updates[at]["if_revision"] = old["revision"]
        made = [one async for part in catalogue.subscribe(new.values(), retained) for one in part]
        made += [one async for part in catalogue.update(updates.values()) for one in part]
        pending = []
        for at, result in zip([*new, *updates], made, strict=True):
            results[at] = result, at in updates
            if at in ids and isinstance(result, CONFLICTS):
                pending.append(at)
        if not pending:
            break
        pending.sort()  # of two items with one id, the later must win
    return [results[at] for at in range(len(items))]
