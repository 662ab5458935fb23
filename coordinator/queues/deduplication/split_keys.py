"""Finds the state that releases up to 0.8.0 stored apart for 7 and "7", and joins it.

Stored hashes cannot be converted, so it takes an event to show which of them are one key.
"""

from collections.abc import Sequence

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, hash_of
from pubsub_cluster.alerts.decision import NO_DECISION, NO_MATCH, Decision
from pubsub_cluster.alerts.keys import parts_to_hash, spellings_of
from pubsub_cluster.alerts.transitions import IN_DIGEST
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import Key

JOINED_KEYS = 256  # in one record
JOINED_ALERTS_MAX = 1 << 24


def spelt_keys(matched: Matched, key: Key) -> Steps[list[U8]]:
    """Return `spellings_of` a publication's keys."""
    parts: list[list[U8]] = []
    for part in parts_to_hash(key):
        parts.append([])
        for one in part:
            parts[-1].append((yield from matched.keys_of(*one)))
    return spellings_of(parts)


def joining(alerts: Alerts, states: I8, moves: Sequence[tuple[int, int]]) -> Decision:
    """Return the change that moves alerts to other keys, given their `NotificationState`.

    Of two for one subscription and queue, one stays: a reported one, which needs its clearing, or the later.
    """
    target = dict(moves)
    alerts = alerts._replace(key=np.array([target.get(one, one) for one in alerts.key.tolist()], np.uint64))
    is_matching = alerts.seen > 0
    is_reported = is_matching & ~alerts.is_pending()
    best_first = np.lexsort((alerts.told, alerts.since, alerts.sequence, is_matching, is_reported))[::-1]
    names = hash_of(alerts.key, alerts.queue, alerts.handles())
    kept = best_first[np.unique(names[best_first], return_index=True)[1]]
    after = Alerts.padded(alerts.key, alerts.rule, alerts.queue)
    for name in Alerts._fields[3:]:
        getattr(after, name)[kept] = getattr(alerts, name)[kept]
    before = alerts._replace(sequence=alerts.sequence * np.isin(states, IN_DIGEST))
    return NO_DECISION._replace(before=before, after=after, digested=np.full(alerts.size, NO_MATCH))
