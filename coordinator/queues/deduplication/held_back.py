"""Finds the matches that wait for their key's time to move on, for the health verdict."""

from collections.abc import Callable

import numpy as np

from pubsub_cluster.alerts.transitions import Alarm
from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.grouping import distinct, mixed
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import QueuePolicies
from pubsub_cluster.coordinator.queues.deduplication.table import AlertTable
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.shm.buffers.match_runs import MatchRuns

EVENTS_MAX, MATCHES_MAX, ALERTS_MAX = 256, 1 << 13, 1 << 15  # of one publication; the next draws others


def find_held_back(
    table: AlertTable,
    policies: QueuePolicies,
    identities: Callable[[I4], U8],
    matched: Matched,
    now_us: int,
    queue: int,
    keys: U8,
    events: I8,
) -> Steps[I8]:
    """Return those of some events of which a queue's wait or cooldown holds back a match.

    `keys` has the hash of each event's key. If the alerts are too many to look at, all count as held back.
    """
    runs = matched.runs or MatchRuns.of_matches(*matched.matches)
    counts = runs.counts()
    events = events[counts[events] > 0]
    events = events[mixed(keys[events] ^ np.uint64(abs(now_us))).argsort()[:EVENTS_MAX]]
    events = np.sort(events[counts[events].cumsum() - counts[events] < MATCHES_MAX])
    if not len(events):
        return events
    source = next(one for one in policies.sources[tenant_of(matched.publisher)] if queue in one.queues)
    keys, counts = source.salted(keys[events]), counts[events]
    if (found := (yield from table.find(distinct(keys), ALERTS_MAX))) is None:
        return events
    alerts = found.whole()
    is_held = np.isin(alerts.alarm, (Alarm.LASTING, Alarm.RESTING))
    if policies.of(queue).repeats:
        is_held |= alerts.told != 0
    if not (is_held := is_held & (alerts.queue == queue)).any():
        return events[:0]
    _, rows = runs.of_events(np.isin(np.arange(len(runs.order)), events)).matches(
        matched.catalogue.columns.handle
    )
    pairs = mixed(keys).repeat(counts) + identities(rows)
    return np.unique(events.repeat(counts)[np.isin(pairs, (mixed(alerts.key) + alerts.rule)[is_held])])
