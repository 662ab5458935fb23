"""Goes through a queue's dead letters in steps."""

import math
from collections.abc import Callable, Iterable, Iterator

from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import DEAD, SEARCHED_STATES, SETTLED, Share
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
    through, start = queue.kept, after + 1
    while queue.dead_count and (share := next(queue.shares.since(start), None)) and share.first <= through:
        at = share.position(start)
        found = share.dead(at, at + SEARCHED_STATES).tolist() if share.dead_count else []
        # Only a sequence stays valid through a pause.
        if share.dead_count and (at := at + SEARCHED_STATES) < share.entry_count:
            start = share.sequence_at(at)
        else:
            start = share.last + 1
        yield from found
        yield 0


def still_dead(queue: Queue, sequences: Iterable[int]) -> Iterator[tuple[Share, int]]:
    """Yield those of some notifications that are dead letters now, each with its share."""
    for sequence in sequences:
        found = queue.shares.find(sequence) if sequence >= queue.head else None
        if found and DEAD <= found.state(sequence) != SETTLED:
            yield found, sequence
