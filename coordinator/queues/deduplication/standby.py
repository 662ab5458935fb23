"""Keeps a match that `notify_new` holds back, in case the owner's earlier notification never arrives.

Suppose that Ann's search A finds a listing, and her search B finds it only after a price cut. She is told
once, by A. If she removes A while that notification waits for a retry, it is left out, and B must tell her.

So B's alert *stands by* with its event, until the key's next event or until the queue is empty (`expiry`).
If a lease leaves out all that the owner would have heard of the key, a timer reports that event.
"""

from collections.abc import Callable, Sequence

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask, hash_of, joined
from pubsub_cluster.alerts.decision import NO_MATCH, Decision
from pubsub_cluster.alerts.history import NEW, Batch, Matches
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.alerts.transitions import Alarm, seconds_of
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.coordinator.queues.deduplication.table import AlertTable
from pubsub_cluster.coordinator.queues.store.state.jobs import Page
from pubsub_cluster.coordinator.steps import Steps


def hearers(alerts: Alerts, owners_of: Callable[[U4], I4]) -> U8:
    """Return a hash of each alert's key, queue and owner."""
    return hash_of(alerts.key, alerts.queue, owners_of(alerts.handles()))


def at_latest_events(batch: Batch, at: I8) -> I8:
    """Return those of some matches whose events are the last of their keys to count."""
    event, queue, is_latest = batch.matches.event[at], batch.matches.queue[at], np.zeros(len(at), np.bool_)
    for number in distinct(queue).tolist():
        order = batch.places.get(number, np.arange(len(batch.keys))).argsort()[::-1]
        order = order[~batch.late[number][order]] if number in batch.late else order
        latest = order[np.unique(batch.keys[order], return_index=True)[1]]
        is_latest |= (queue == number) & np.isin(event, latest)
    return at[is_latest]


def stand_by(decision: Decision, batch: Batch, matches: Matches) -> Decision:
    """Add the alerts of matches that the batch lacks. They are numbered after its own matches."""
    added = Alerts.padded(batch.keys[matches.event], matches.rule, matches.queue)
    added.seen[:], added.alarm[:], added.since[:] = (
        seconds_of(batch.now.at_us),
        Alarm.STANDBY,
        batch.now.at_us,
    )
    # An alert that has another state keeps it. A former standby has been given up by the decision.
    kept = joined(
        [batch.known.take(np.setdiff1d(np.arange(batch.known.size), decision.replaced)), decision.after]
    )
    kept = kept.take(~kept.is_blank())
    at = (~np.isin(_names(added), _names(kept))).nonzero()[0]
    none = np.full(len(at), NO_MATCH)
    return decision._replace(
        is_notified=np.append(decision.is_notified, np.zeros(added.size, np.bool_)),
        before=joined([decision.before, Alerts.padded(added.key, added.rule, added.queue).take(at)]),
        after=joined([decision.after, added.take(at)]),
        source=np.append(decision.source, np.full(len(at), NEW)),
        digested=np.append(decision.digested, none),
        noted=np.append(decision.noted, len(decision.is_notified) + at),
    )


def _names(alerts: Alerts) -> U8:
    return hash_of(alerts.key, alerts.queue, alerts.handles())


def step_in(
    table: AlertTable,
    queue: int,
    keys: U8,
    owners: Sequence[str],
    owners_of: Callable[[U4], list[str | None]],
    are_active: Callable[[U4], Mask],
) -> Steps[None]:
    """Give timers to the alerts that stand by for notifications which were left out; raises `StoreError`.

    Those had the `keys` and `owners`, and their own alerts have been reset.
    """
    owed, ready = set(zip(keys.tolist(), owners, strict=True)), set[tuple[int, str | None]]()

    def survey(page: Page) -> Steps[None]:
        alerts = unpack(page.packs)
        alerts = alerts.take((alerts.queue == queue) & (alerts.seen > 0) & ~alerts.is_pending())
        names = zip(alerts.key.tolist(), owners_of(alerts.handles()), strict=True)
        for name, alarm in zip(names, alerts.alarm.tolist(), strict=True):
            if alarm == Alarm.STANDBY:
                ready.add(name)
            else:  # the owner hears of the key through this subscription
                owed.discard(name)
        yield None

    def start_timers(page: Page) -> Steps[None]:
        key_of = dict(zip(page.numbers, page.packs.keys, strict=True))

        def revised(alerts: Alerts) -> Alerts:
            names = zip(map(key_of.get, alerts.key.tolist()), owners_of(alerts.handles()), strict=True)
            is_due = (alerts.queue == queue) & (alerts.alarm == Alarm.STANDBY) & are_active(alerts.handles())
            is_due &= np.array([name in ready for name in names], np.bool_)
            return alerts._replace(alarm=np.where(is_due, np.int8(Alarm.HELD), alerts.alarm))

        return table.trim(page, lambda alerts: np.ones(alerts.size, np.bool_), revised)

    yield from table.visit(distinct(keys), survey)
    ready &= owed
    yield from table.visit(distinct(np.array([key for key, _ in ready], np.uint64)), start_timers)
