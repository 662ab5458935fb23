"""Counts the events that subscriptions gain and lose by a change."""

import time
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Any, TypeAlias

from pubsub_cluster.base.deadline import OutOfTime, TimeLimit
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.language.compiler.vocabulary import unnumbered
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.form_set import EVENTS_AT_ONCE, FormSet
from pubsub_cluster.language.record import state_of
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.timestamps import validity_us
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.payload import Payload

TIME_LIMIT_S = 10.0
RULES_AT_ONCE = 1_024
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
    reader, rest = ExpressionReader(schema, limits), iter(versions.items() if events else ())
    # The groups of rules start small, so that slow rules leave some results.
    while time.monotonic() <= deadline_s and (
        group := dict(islice(rest, min(1 + len(found), RULES_AT_ONCE)))
    ):
        forms = FormSet()
        for key, item in enumerate(item for pair in group.values() for item in pair):
            if item is not None and _is_active(item, now_us):
                written = expression_json(in_dialect(item["expr"], item.get("dialect")))
                forms.add(key, unnumbered(reader.stored_form_of(written)))
        try:
            with TimeLimit(deadline_s):
                holders = _holders(forms, events)
        except OutOfTime:
            break
        for at, id in enumerate(group):
            before, after = holders.get(2 * at, 0), holders.get(2 * at + 1, 0)
            found[id] = {"gained": (after & ~before).bit_count(), "lost": (before & ~after).bit_count()}
    return found, len(events)


def _holders(forms: FormSet, events: Sequence[FlatEvent]) -> dict[int, int]:
    """Do what `FormSet.matches` does, for any number of events."""
    found: dict[int, int] = {}
    for first in range(0, len(events), EVENTS_AT_ONCE):
        for key, holders in forms.matches(events[first : first + EVENTS_AT_ONCE]).items():
            found[key] = found.get(key, 0) | holders << first
    return found


def _is_active(item: Mapping[str, Any], now_us: int) -> bool:
    window = (validity_us(name, item.get(name)) for name in ("valid_from", "valid_until"))
    return state_of(item.get("enabled", True), next(window), next(window), now_us) == "active"
