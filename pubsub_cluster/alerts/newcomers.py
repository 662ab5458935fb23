"""Decides once for all matches of new keys, without comparing them.

A *newcomer* is a match whose key has no alerts, and no other event in the batch. Its history is one match of
a blank alert, so all newcomers of a queue fare alike. The first is their *model*, and goes through the
decision. Most matches of a marketplace are newcomers, and `copying` would sort them to find that out.
"""

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY, counts_by_queue
from pubsub_cluster.alerts.decision import NO_MATCH, Decision
from pubsub_cluster.alerts.history import Batch
from pubsub_cluster.base.arrays import I8

NEWCOMERS_MIN = 32  # of a queue; fewer are decided sooner than they are copied


class Newcomers:
    """Reduces a batch to `models`; `expand` turns the decision about those into one about the whole batch."""

    def __init__(self, batch: Batch) -> None:
        self._batch = self.models = batch
        self._groups = _newcomers_by_queue(batch)
        if self._groups:
            is_decided = np.ones(len(batch.matches.event), np.bool_)
            for group in self._groups:
                is_decided[group[1:]] = False
            self._decided = is_decided.nonzero()[0]
            self.models = batch._replace(matches=batch.matches.take(self._decided))

    def expand(self, decision: Decision) -> Decision:
        """Return the decision about the whole batch, given that about `models`."""
        if not self._groups:
            return decision
        (event, rule, queue, _), keys, after = self._batch.matches, self._batch.keys, decision.after
        is_notified = np.zeros(len(event), np.bool_)
        is_notified[self._decided] = decision.is_notified
        sources, copied = [np.arange(after.size)], [event[:0]]  # rows of the decision, and further matches
        for group in self._groups:
            model, others = group[0], group[1:]
            is_notified[others] = is_notified[model]
            is_own = (after.key == keys[event[model]]) & (after.rule == rule[model])
            if len(row := (is_own & (after.queue == queue[model])).nonzero()[0]):  # unless it stays blank
                sources.append(row.repeat(len(others)))
                copied.append(others)
        size, rows, copies = after.size, np.concatenate(sources), np.concatenate(copied)
        before, after = decision.before.take(rows), after.take(rows)
        before.key[size:] = after.key[size:] = keys[event[copies]]
        before.rule[size:] = after.rule[size:] = rule[copies]

        def own_matches(match: I8) -> I8:
            return np.where(match[rows] == NO_MATCH, NO_MATCH, np.append(self._decided[match], copies))

        digested, noted = own_matches(decision.digested), own_matches(decision.noted)
        return Decision(is_notified, decision.cleared, before, after, decision.source[rows], digested, noted)


def _newcomers_by_queue(batch: Batch) -> list[I8]:
    """Return their indices in `Batch.matches`. With `event_time`, each event's own time matters too."""
    event, _, queue, _ = batch.matches
    if len(event) < NEWCOMERS_MIN:
        return []
    keys = np.sort(np.concatenate((batch.keys, batch.known.key)))
    is_new = keys.searchsorted(batch.keys, "right") - keys.searchsorted(batch.keys) == 1
    found = (is_new & (batch.keys != NO_KEY))[event].nonzero()[0]
    return [
        found[queue[found] == number]
        for number, count in counts_by_queue(queue[found])
        if count >= NEWCOMERS_MIN and not batch.policies.of(number).has_event_time
    ]
