"""Finds which events change a value that a queue has in `watch`, and what each event gains as `previous`.

Each key has a record for each watched attribute: the value's hash, the value, the one before its latest
change, and the stamp of that change (`key_records`). So an event that repeats the value gains the same
`previous`, and alters nothing. Rules read `previous`, so this comes before matching. The records are stored
with the publication, and not at all if that is refused.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

import numpy as np

from pubsub_cluster.alerts.keys import keys_of_values
from pubsub_cluster.alerts.transitions import seconds_of
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.held_back import find_held_back
from pubsub_cluster.coordinator.queues.deduplication.key_records import counted_events, names_of
from pubsub_cluster.coordinator.queues.deduplication.lateness import find_lateness
from pubsub_cluster.coordinator.queues.routing.intake import Matched, Watched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.documents import DECODERS
from pubsub_cluster.protocol.batch.payload import pack_event
from pubsub_cluster.protocol.batch.previous import PREVIOUS

STEP_EVENTS = 2_048
_NO_STAMP = 0, 0

type _Record = Sequence[Any]


def read_watched(alert_state: AlertState, matched: Matched, is_resent: bool = False) -> Steps[Watched]:
    """Compare a publication with the committed records, which changes nothing; raises `StoreError`.

    A resent publication has counted already. Only its events that still have the present value gain anything.
    """
    assert matched.values_of is not None
    policies, now_us = alert_state.watching, alert_state.now(matched.matched_at).at_us
    identities = partial(alert_state.identities, matched.catalogue)
    held_back = partial(find_held_back, alert_state.table, policies, identities, matched, now_us)
    lateness = yield from find_lateness(
        matched, policies, alert_state.newest, now_us, held_back, alert_state.keys_by
    )
    previous: list[dict[str, Any]] = [{} for _ in range(len(matched.matches.offsets) - 1)]
    changes, written, stamp = {}, dict[int, bytes](), (matched.version, seconds_of(now_us))
    for sharers in policies.sharers.get(tenant_of(matched.publisher), {}).values():
        keys = yield from matched.keys_of(sharers.key)
        own = counted_events(sharers, keys, lateness)
        for attribute, token in sharers.tokens.items():
            values = yield from matched.values_of(attribute)
            stamps, is_change = [_NO_STAMP] * len(keys), [False] * len(keys)
            may_fill = not matched.schema.closed or matched.schema.get(f"{PREVIOUS}.{attribute}")
            records: dict[int, _Record] = {}
            for first in range(0, len(own), STEP_EVENTS):
                if first:
                    yield None
                events = own[first : first + STEP_EVENTS]
                names = names_of(sharers, keys[events], attribute, token).tolist()
                stored = yield from alert_state.newest.find_values(list(set(names).difference(records)))
                records.update(zip(stored, map(DECODERS["msgpack"], stored.values()), strict=True))
                # Not `keys_of`, for which the cells 19.9 and 19.90 differ.
                hashes = keys_of_values([values[event] for event in events.tolist()]).tolist()
                for event, name, hashed in zip(events.tolist(), names, hashes, strict=True):
                    record = records.get(name)
                    if hashed and (record is None or record[0] != hashed):  # no value leaves it as it is
                        if is_resent:
                            continue
                        is_change[event] = record is not None
                        own_change = (record[1], stamp) if record else (None, _NO_STAMP)
                        record = records[name] = hashed, values[event], *own_change
                        written[name] = pack_event(record)
                    if record is not None and record[2] is not None:
                        stamps[event] = record[3]
                        if may_fill:
                            previous[event][attribute] = record[2]
            changes[sharers.salt, attribute] = (
                np.array(stamps, np.int64).reshape(-1, 2).T,
                np.array(is_change, np.bool_),
            )
    return Watched(previous, changes, written, is_resent)
