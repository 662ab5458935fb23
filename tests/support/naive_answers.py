"""Compares a cluster's answers with the naive matcher's."""

import itertools
from typing import Any

from pubsub_cluster import Attribute, Client, Schema
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.language.reference.naive import NaiveMatcher
from tests.support import strategies
from tests.support.clusters import next_generation

SERIAL = itertools.count()
# The names of `strategies.NAMES`, one domain of each kind, one attribute left undeclared.
DECLARED = Schema(
    (
        Attribute("a", "integer"),
        Attribute("b", "string"),
        Attribute("c", "timestamp", unique=True),
        Attribute("d.e", "enumerated", values=strategies.RANKED, ordered=True),
        Attribute("in", "hierarchical", values=strategies.PATHS),
    )
)


def check_against_naive(
    client: Client, schema: Schema, expressions: list[Any], events: list[Any], later: int, swaps: set[int]
) -> None:
    """Publish the events one batch at a time while subscriptions are added, removed and indexed."""
    naive = NaiveMatcher(schema)
    prefix = f"{next(SERIAL)}:"
    names = [f"{prefix}{idx}" for idx in range(len(expressions))]
    early, late = names[:later], names[later:]
    for step, added in enumerate((early, late)):
        for name in added:
            expression = expressions[int(name.removeprefix(prefix))]
            client.subscribe(expression, id=name)
            naive.subscribe(name, expression)
        if step in swaps:
            next_generation(client)
        matches = client.publish(events, ids=True, strict=False)
        for event_idx, event in enumerate(events):
            try:
                expected = naive.match(event)
            except PubSubError:
                assert event_idx in matches.refused
                continue
            assert event_idx not in matches.refused, matches.refused.get(event_idx)
            assert matches.ids_of(event_idx) == expected
    for name in names:
        client.unsubscribe(name)
