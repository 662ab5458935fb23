"""Keeps each partition's offset in the cluster too, where it is part of every backup.

Kafka's offsets do not go back when the cluster is recovered, but these do. A bookmark that is behind the
committed offset therefore says where the events begin that the cluster lacks.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pubsub_cluster.client import Client
from pubsub_cluster.client.following import exchange_bookmarks
from pubsub_cluster.gateway.kafka.settings import Settings
from pubsub_cluster.gateway.kafka.topic_ids import Partition


class Bookmark(NamedTuple):
    """The offset before which all records are finished."""

    topic_id: str
    offset: int


class Kept(NamedTuple):
    """What a cluster has. `cluster` survives a recovery, and `epoch` does not."""

    cluster: str
    epoch: str
    bookmarks: dict[Partition, Bookmark]

    def limit(self, partition: Partition, reached: Bookmark, reached_on: str) -> int:
        """Return where to read on, given how far a bridge had come on the cluster `reached_on`."""
        if (kept := self.bookmarks.get(partition)) is None:
            # Either the backup is older than the bridge, or this is a new cluster, which gets no history.
            return 0 if reached_on == self.cluster else reached.offset
        return min(kept.offset, reached.offset) if kept.topic_id == reached.topic_id else 0


def exchange(
    client: Client,
    settings: Settings,
    epoch: str,
    bookmarks: Mapping[Partition, Bookmark | None],
    timeout_s: float,
) -> Kept:
    """Return the partitions' bookmarks, and store those given if `epoch` is still the cluster's.

    Raises
    ------
    ClusterError
        The cluster is away, slow or cannot write.
    """
    group = settings.client_properties("consumer")["group.id"]
    partitions = {f"kafka {topic} {number} {group}": (topic, number) for topic, number in bookmarks}
    values = {
        name: None if (one := bookmarks[partition]) is None else f"{one.topic_id} {one.offset}"
        for name, partition in partitions.items()
    }
    reply, found = exchange_bookmarks(client, epoch, values, timeout_s), {}
    for name, value in reply["values"].items():
        topic_id, _, offset = value.partition(" ")
        found[partitions[name]] = Bookmark(topic_id, int(offset))
    return Kept(reply["cluster"], reply["epoch"], found)
