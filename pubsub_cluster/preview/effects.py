"""Counts the events that subscriptions gain and lose by a change, with the naive matcher."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias

from pubsub_cluster.api.changes import expression_json
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.record import state_of
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.timestamps import validity_us
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.payload import Payload

TIME_LIMIT_S = 10.0
Item: TypeAlias = Mapping[str, Any] | None


def effects(
    versions: Mapping[str, tuple[Item, Item]], payloads: Iterable[Payload], schema: Schema, limits: Limits
) -> tuple[dict[str, dict[str, int]], int]:
    """Return ``gained`` and ``lost`` by id, for as many as the time allows, and the number of events.

    `versions` has each subscription before and after the change; None where it does not exist.
    """
    all_events = (event for payload in payloads for event in flat_events(payload, schema, limits))
    events = [event for event in all_events if not isinstance(event, EventError)]
    deadline_s, now_us = time.monotonic() + TIME_LIMIT_S, time.time_ns() // 1_000
    found: dict[str, dict[str, int]] = {}
    for id, pair in versions.items() if events else ():
        before, after = (_test_of(item, schema, limits, now_us) for item in pair)
        gained = lost = 0
        for event in events:
            if time.monotonic() > deadline_s:
                return found, len(events)
            matched, matches = before(event), after(event)
            gained += matches and not matched
            lost += matched and not matches
        found[id] = {"gained": gained, "lost": lost}
    return found, len(events)


def _test_of(item: Item, schema: Schema, limits: Limits, now_us: int) -> Test:
    if item is not None:
        window = (validity_us(name, item.get(name)) for name in ("valid_from", "valid_until"))
        if state_of(item.get("enabled", True), next(window), next(window), now_us) == "active":
            written = decoded(expression_json(in_dialect(item["expr"], item.get("dialect"))))
            return compile_expression(expression_from_any(written, for_stored_rules(limits), schema), schema)
    return lambda event: False
