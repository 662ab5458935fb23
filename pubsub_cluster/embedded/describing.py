"""Describes an engine's subscriptions."""

from collections.abc import Sequence
from typing import Any

import orjson

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.language.record import Name, name_text
from pubsub_cluster.language.subscription import decoded


def describe(
    table: SubscriptionTable, ids: Sequence[Name], expressions: bool
) -> list[dict[str, Any] | PubSubError]:
    """Return the fields of each subscription, or its error. The caller holds the table's lock."""
    results: list[dict[str, Any] | PubSubError] = []
    found = []
    for id in ids:
        try:
            name, row, live = table.registry.live(name_text(id))
        except CallerError as error:
            results.append(error.detached())
            continue
        metadata = None if live.metadata is None else orjson.loads(live.metadata)
        results.append(fields := {"id": name, **live.described(), "metadata": metadata})
        found.append((row, fields, live.clear_when))
    if expressions:  # together, because neighbours share a compressed block
        written = table.sources.take([row for row, _, _ in found])
        for (_, fields, clear_when), expression in zip(found, written, strict=True):
            fields["expr"] = decoded(expression)
            if clear_when is not None:
                fields["clear_when"] = decoded(clear_when)
    return results
