"""Goes through a queue's dead letters in steps."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator

from pubsub_cluster.coordinator.delivery.durable.queues import Queue
from pubsub_cluster.coordinator.delivery.durable.shares import DEAD, SEARCHED_STATES, SETTLED, Share
from pubsub_cluster.coordinator.steps import Steps

STEP_ITEMS = 512


def visit_dead(
    queue: Queue,
    sequences: Iterable[int] | None,
    visit: Callable[[Share, int], object],
    after: int = 0,
    count_max: float = math.inf,
) -> Steps[int]:
    """Call `visit` for some dead letters or all, in order and at most once each; return how many."""
    count = work = 0
    for sequence in _candidates(queue, after) if sequences is None else sorted(set(sequences)):
        if (work := work + 1) % STEP_ITEMS == 0:
            yield None
        for one in still_dead(queue, [sequence]):
            visit(*one)
            count += 1
        if count >= count_max:
            break
    return count


def _candidates(queue: Queue, after: int) -> Iterator[int]:
    """Yield the dead letters of what is queued now, and a 0 for each stretch that has been searched."""
    through = queue.kept
    for share in queue.shares.since(after + 1):
        if share.first > through or not queue.dead_count:
            return
        for first in range(max(share.first, after + 1), share.last + 1, SEARCHED_STATES):
            if share.dead_count:
                yield from share.dead(first, SEARCHED_STATES).tolist()
            yield 0


def still_dead(queue: Queue, sequences: Iterable[int]) -> Iterator[tuple[Share, int]]:
    """Yield those of some notifications that are dead letters now, each with its share."""
    for sequence in sequences:
        found = queue.shares.find(sequence) if sequence >= queue.head else None
        if found and found.states and DEAD <= found.states[sequence - found.first] != SETTLED:
            yield found, sequence
