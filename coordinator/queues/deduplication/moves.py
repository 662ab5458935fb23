"""Lets alerts follow a subscription that has moved to another queue with the same key.

Queues with the same key store their alerts under one hash, so an event reads them all, and a move rewrites
nothing. An alert is *left* in a queue that no longer takes its subscription. While it is *busy* (open,
pending or in a digest), it gets the matches, and so finishes where it began. Then the present queues inherit.
"""

from collections import defaultdict
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, Alerts, Mask, hash_of, joined
from pubsub_cluster.alerts.decision import NO_MATCH, Decision
from pubsub_cluster.alerts.history import NEW, Batch
from pubsub_cluster.alerts.transitions import IN_DIGEST, Alarm, matters
from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import QueuePolicies
from pubsub_cluster.coordinator.queues.routing.takers import Takers

_HALF = np.uint64(32)


class Moves(NamedTuple):
    """A batch in which the present queues have inherited.

    Attributes
    ----------
    counts : bool[matches]
        False for a match that a busy alert takes in place of its queue, and gets through another match.
    stored : Alerts
        The known alerts as they were given. `source` has each present one's index there, or `NEW`.
    """

    batch: Batch
    counts: Mask
    stored: Alerts
    source: I8

    def restore(self, decision: Decision) -> Decision:
        """Return a decision as one about the stored alerts, which also writes what has been inherited."""
        is_unwritten = self.source == NEW
        is_unwritten[decision.replaced] = False
        heirs, gone = (
            self.batch.known.take(is_unwritten),
            np.setdiff1d(np.arange(self.stored.size), self.source),
        )
        left, none = self.stored.take(gone), np.full(heirs.size + len(gone), NO_MATCH)
        return decision._replace(
            before=joined([decision.before, heirs, left._replace(sequence=0 * left.sequence)]),
            after=joined([decision.after, heirs, Alerts.padded(left.key, left.rule, left.queue)]),
            source=np.concatenate(
                (np.append(self.source, NEW)[decision.source], np.full(heirs.size, NEW), gone)
            ),
            digested=np.append(decision.digested, none),
            noted=np.append(decision.noted, none),
        )


def find_moves(batch: Batch, rows: I4, takers: Takers, policies: QueuePolicies) -> Moves | None:
    """Return any moves, given each match's row. A busy alert's queue is written into `Matches.queue`."""
    known, (event, rule, queue, _) = batch.known, batch.matches
    if not (known.size and len(event)) or takers.common_count is not None:
        return None
    key = batch.keys[event]
    known_names, names = hash_of(known.key, known.rule >> _HALF), hash_of(key, rule >> _HALF)
    has_own = is_among(names + queue, distinct(known_names + known.queue))
    lacking = (~has_own & (key != NO_KEY) & is_among(names, distinct(known_names))).nonzero()[0]
    if not len(lacking):
        return None
    matches = defaultdict[int, list[int]](list)
    for name, at in zip(names[lacking].tolist(), lacking.tolist(), strict=True):
        matches[name].append(at)
    left = is_among(known_names, distinct(names[lacking])).nonzero()[0]
    alerts = known.take(left)
    is_digested = np.isin(batch.notification_states[left], IN_DIGEST)
    is_busy = is_digested | ~np.isin(alerts.alarm, (Alarm.NONE, Alarm.RESTING))
    is_left = ~takers.takes(alerts.queue, rows[[matches[one][0] for one in known_names[left].tolist()]])
    is_left &= ~policies.column("listens")[policies.slots(alerts.queue)]
    is_left &= alerts.alarm != Alarm.STANDBY
    is_left &= is_digested | policies.select(matters, alerts, batch.now)
    counts, heirs = np.ones(len(event), np.bool_), list[tuple[int, int]]()
    for at in np.lexsort((alerts.seen, is_busy))[::-1].tolist():  # a busy one first, or else the latest
        if not (is_left[at] and (own := matches.pop(known_names.item(left[at]), None))):
            continue
        if not is_busy[at]:
            heirs += [(left.item(at), number) for number in set(queue[own].tolist())]
            continue
        counts[own] = False
        # Under another order, other events are late. The alert then follows them as a paused one does.
        order = policies.order[policies.slots(np.append(queue[own], alerts.queue[at]))]
        if alike := [one for one, salt in zip(own, order, strict=False) if salt == order[-1]]:
            taken = [one for one in alike if queue[one] == queue[alike[0]]]
            counts[taken], queue[taken] = True, alerts.queue[at]
    inherited, numbers = np.array(heirs, np.int64).reshape(-1, 2).T
    # With `notify_new`, the old queue must still know that it has told the owner.
    gone = inherited[~policies.column("notifies_new")[policies.slots(known.queue[inherited])]]
    kept, copies = np.setdiff1d(np.arange(known.size), gone), known.take(inherited)
    copies = copies._replace(queue=numbers.astype(np.uint32), sequence=0 * copies.sequence)
    states = np.append(batch.notification_states[kept], copies.sequence)
    batch = batch._replace(known=joined([known.take(kept), copies]), notification_states=states)
    return Moves(batch, counts, known, np.append(kept, np.full(copies.size, NEW)))
