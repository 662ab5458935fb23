"""Divides received notifications into requests, and the requests into *lanes* that may run concurrently.

The requests of a lane are sent one after another. All notifications of an owner are in one lane, so they
arrive in order. A failed request can be split into smaller requests, to find the notification that the target
rejects.
"""

from itertools import chain, groupby
from operator import attrgetter
from typing import TypeAlias

from pubsub_cluster.client.queue_items import QueueItem, QueueItems

Batch: TypeAlias = list[QueueItem]
"""The notifications of one request."""
Lane: TypeAlias = list[Batch]
"""Requests to be sent one after another. All of an owner's notifications are in one lane."""

PARTS = 4  # finds a bad notification with as few requests as halving does, in half as many rounds


def lanes_of(items: QueueItems, batch_max: int, digest_max: int, attempts_max: int) -> list[Lane]:
    """Arrange the items of one receive. `digest_max` is 0 unless they are digests.

    Outside digests, a batch holds notifications of one attempt, so that new ones do not join a retry. A last
    retry shares no batch with other owners.
    """
    groups = items.by_owner().values()
    if digest_max:
        return [[one[at : at + digest_max] for at in range(0, len(one), digest_max)] for one in groups]
    if batch_max == 1:
        return [[[item] for item in group] for group in groups]
    lanes: list[Lane] = []
    unfilled: dict[int, Batch] = {}  # by attempt; shared by owners who need only one request
    for group in groups:
        runs = [list(run) for _, run in groupby(group, attrgetter("attempt"))]
        lane = [run[first : first + batch_max] for run in runs for first in range(0, len(run), batch_max)]
        if len(lane) == 1 and group[0].attempt < max(attempts_max, 2):
            shared = unfilled.get(group[0].attempt)
            if shared is not None and len(shared) + len(group) <= batch_max:
                shared += group
                continue
            unfilled[group[0].attempt] = lane[0]
        lanes.append(lane)
    return lanes


def split_first(lane: Lane) -> list[Lane]:
    """Divide a lane's first request, which has failed, into smaller ones. It has several notifications."""
    owners = list(QueueItems(lane[0]).by_owner().values())
    if len(owners) == 1:
        return [_parts([[item] for item in lane[0]]) + lane[1:]]
    assert len(lane) == 1  # see `lanes_of`
    return [[part] for part in _parts(owners)]


def _parts(groups: list[Batch]) -> list[Batch]:
    size = -(-len(groups) // PARTS)
    return [list(chain.from_iterable(groups[first : first + size])) for first in range(0, len(groups), size)]
