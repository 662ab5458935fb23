"""Lets rules compare two untyped times of which only one has an offset, in a session that is not at UTC.

The engine reads a time without an offset as UTC, and no rewriting of such a rule can know the offset. So
these rules get a layer of their own (`pipeline.typed`), which sees the events with the offsets written out.
"""

from collections.abc import Callable, Collection
from datetime import timedelta, timezone, tzinfo
from typing import Any

import numpy as np

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.timestamps import EPOCH, read_time
from pubsub_cluster.pipeline.matching.events import decoded_events, encoded_events
from pubsub_cluster.protocol.batch.datetimes import iso_texts, time_kinds
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.batch.payload import Payload

LOCAL_TIMES_FACT = "local_times"
"""Of such a layer: the session's zone, followed by the attributes that its rules compare."""


def with_offsets(
    zone: tzinfo, names: Collection[str], schema: Schema, limits: Limits, payload: Payload
) -> Payload:
    """Return the events with offsets in the local times of `names`, where these also have other values."""
    raw, kinds = decode_payload(*payload[:2], EMPTY_SCHEMA, limits), dict(time_kinds(payload.header))
    if not any(entries.texts for name, entries in raw.attributes.items() if name in names):
        return payload
    typed = {name: kinds.pop(name) for name in names if name in kinds and schema.get(name) is None}
    are_local: list[bool] = []

    def convert(name: str, value: Any, adds_offset: bool) -> Any:
        if name in typed and value is not None:
            [value] = iso_texts(np.array([value]), typed[name])
        time = read_time(value) if isinstance(value, str) and schema.get(name) is None else None
        are_local.append(time is not None and time.offset_us is None)
        if time is None or not (are_local[-1] and adds_offset):
            return value
        offset = timedelta(minutes=(time.instant_us() - time.instant_us(zone)) // 60_000_000)
        return f"{np.datetime64(time.instant_us(), 'us')}{EPOCH.astimezone(timezone(offset)):%:z}"

    events: list[Any] = [{"": b""}] * raw.event_count  # an invalid event stays invalid
    for at, event in decoded_events(payload, [at for at in range(len(events)) if at not in raw.refused]):
        are_local.clear()
        events[at] = _mapped(event, "", names, lambda name, value: convert(name, value, False))
        if any(are_local) and not all(are_local):
            events[at] = _mapped(event, "", names, lambda name, value: convert(name, value, True))
    return encoded_events(events, kinds)


def _mapped(value: Any, name: str, names: Collection[str], convert: Callable[[str, Any], Any]) -> Any:
    if isinstance(value, dict):
        return {
            key: _mapped(one, f"{name}.{key}" if name else key, names, convert) for key, one in value.items()
        }
    if isinstance(value, list):
        return [_mapped(one, name, names, convert) for one in value]
    return convert(name, value) if name in names else value
