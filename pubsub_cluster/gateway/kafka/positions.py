"""How far each partition has been read, also when its offsets go back, as those of a new topic do.

librdkafka then fetches from the earlier offset, but leaves its own position where it was. It would report
that position, and resume from it after a pause. Its background commits never go back either.

A new topic may have outgrown the old offsets, so only its id gives it away. Each offset is committed with the
id that the topic had before its records were fetched. A change that this bridge misses is therefore still
noticed by the partition's next owner.

The offset also names the cluster that got the records, whose `bookmarks` may then take the bridge back. An
offset without that label was set by an operator or an earlier release, and is taken as it is.
"""

import contextlib
import logging
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition
from confluent_kafka.admin import AdminClient

from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.client import Client
from pubsub_cluster.gateway.kafka.bookmarks import Bookmark, Kept, exchange
from pubsub_cluster.gateway.kafka.matching import RETRY_S
from pubsub_cluster.gateway.kafka.offsets import commit, commit_ends, committed, retried, store
from pubsub_cluster.gateway.kafka.settings import Settings
from pubsub_cluster.gateway.kafka.topic_ids import Partition, topic_ids

QUERY_S_MAX, START_QUERY_S_MAX = 1.0, 5.0  # an assignment cannot do without its answers
CHECK_INTERVAL_S = 1.0
LABEL = "pubsub-cluster"  # begins the metadata of a committed offset

log = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _Run:
    """One pass over a partition, in which offsets only rise. They are negative until they are known."""

    topic: str
    partition: int
    topic_id: str  # empty if the partition did not exist
    cluster: str
    next_offset: int
    stored_offset: int
    first_end: int = -1  # where the partition ended when the pass began

    def at(self, offset: int, leader_epoch: int | None = None) -> TopicPartition:
        label, epoch = f"{LABEL} {self.topic_id} {self.cluster}", -1 if leader_epoch is None else leader_epoch
        return TopicPartition(self.topic, self.partition, offset, label, epoch)


class Position(NamedTuple):
    """The offset after some records, and the pass in which they were read."""

    run: _Run
    offset: TopicPartition


class Positions:
    """Follows the partitions that a consumer is assigned."""

    def __init__(self, consumer: Consumer, admin: AdminClient, client: Client, settings: Settings) -> None:
        self._consumer, self._admin, self._client, self._settings = consumer, admin, client, settings
        self._cluster = self._epoch = ""
        self._is_behind = False
        self._check_at_s = 0.0
        self._runs: dict[tuple[str | None, int | None], _Run] = {}

    def skip_to_end(self, partitions: list[TopicPartition], check_deadline: Callable[[], None]) -> None:
        """Let the group start at the end of a topic that it has never read."""
        wanted = [(one.topic, one.partition) for one in partitions]
        if self._await_exchange(wanted, check_deadline).bookmarks.keys().isdisjoint(wanted):
            commit_ends(self._consumer, partitions, self._settings)

    def assign(self, partitions: list[TopicPartition], check_deadline: Callable[[], None]) -> None:
        """Decide where to start, before anything is fetched. This waits for the cluster."""
        if not partitions:
            return
        kept = self._await_exchange([(one.topic, one.partition) for one in partitions], check_deadline)
        topics = [one.topic for one in partitions]
        ids = retried(lambda: topic_ids(self._admin, topics, START_QUERY_S_MAX), "read", self._settings)
        starts = []
        for one in committed(self._consumer, partitions, self._settings):
            topic_id = ids.get((one.topic, one.partition), "")
            offset = self._start(one, topic_id, kept)
            run = _Run(one.topic, one.partition, topic_id, kept.cluster, offset, offset)
            self._runs[one.topic, one.partition], self._is_behind = run, True
            if topic_id and offset >= 0 and (offset, run.at(offset).metadata) != (one.offset, one.metadata):
                starts.append(run.at(offset))
        self._await_exchange([], check_deadline)  # first: a label without a bookmark means a recovery
        if starts:  # librdkafka reads them back when the callback has returned
            commit(self._consumer, starts, self._settings)

    def revoke(self, partitions: list[TopicPartition]) -> None:
        """Leave the unfinished records to the next owner."""
        try:
            with contextlib.suppress(ClusterError):  # that owner then repeats a second's records
                self._exchange()
        finally:
            for one in partitions:
                self._runs.pop((one.topic, one.partition), None)

    def take(self, records: list[Message]) -> list[Message]:
        """Return the records to process. Where offsets have gone back, the rest is fetched again."""
        taken: list[Message] = []
        gone_back: dict[_Run, int] = {}
        for record in records:
            run, offset = self._runs.get((record.topic(), record.partition())), record.offset() or 0
            if run is None or run in gone_back:
                continue
            if offset < run.next_offset:
                gone_back[run] = offset
                continue
            if offset > run.next_offset >= 0:
                self._log_removed(run, offset)
            run.next_offset = offset + 1
            taken.append(record)
        ids = self._ids() if gone_back else {}
        for run, offset in gone_back.items():
            self._rewind(run, offset, ids)
        return taken

    def check(self) -> None:
        """From time to time, store the bookmarks, and go back after a recovery or for a new topic."""
        if self._runs and time.monotonic() >= self._check_at_s:
            ids = self._ids()
            for run in list(self._runs.values()):
                if ids.get((run.topic, run.partition), run.topic_id) != run.topic_id:
                    with contextlib.suppress(KafkaException):  # librdkafka may not know the partition yet
                        self._rewind(run, 0, ids)
            with contextlib.suppress(ClusterError):
                self._exchange()
                if self._is_behind and all([self._has_caught_up(run) for run in self._runs.values()]):
                    self._is_behind = False
                    log.info("caught up with the records that were waiting")
            self._check_at_s = time.monotonic() + CHECK_INTERVAL_S

    def check_ends(self, asks_always: bool = False) -> None:
        """Go back to the start of each partition that now ends before its position.

        No record has to show that: the new topic may be empty, and a pause discards what was fetched. A fetch
        only raises the doubt, since a follower or a new leader may be behind; the broker is then asked.
        """
        for run in list(self._runs.values()):
            if run.next_offset > 0 and (asks_always or 0 <= self._fetched_bounds(run)[1] < run.next_offset):
                try:
                    bounds = self._consumer.get_watermark_offsets(run.at(0), QUERY_S_MAX)
                except KafkaException:
                    bounds = None
                if bounds is None:  # do not wait for each partition; the next call asks again
                    return
                if bounds[1] < run.next_offset:
                    self._rewind(run, bounds[0], self._ids())

    def current(self) -> list[Position]:
        """Return the offsets after all that was taken, including transaction markers and aborted records."""
        positions = []
        for one in self._consumer.position(self._consumer.assignment()):
            if one.offset >= 0 and (run := self._runs.get((one.topic, one.partition))):
                run.next_offset = max(run.next_offset, one.offset)
                positions.append(Position(run, run.at(one.offset, one.leader_epoch)))
        return positions

    def store(self, positions: list[Position]) -> None:
        """Let the next commit include these offsets, except those of a pass that has ended."""
        valid = [(run, one) for run, one in positions if self._runs.get((run.topic, run.partition)) is run]
        store(self._consumer, [one for _, one in valid])
        for run, one in valid:
            run.stored_offset = one.offset

    def _start(self, one: TopicPartition, topic_id: str, kept: Kept) -> int:
        """Return where to start, given the committed offset; negative for the earliest record."""
        partition = one.topic, one.partition
        if one.offset < 0 and self._settings.starts_at_end():  # the offsets expired, or went with their topic
            bookmark = kept.bookmarks.get(partition)
            return bookmark.offset if bookmark and bookmark.topic_id == topic_id else one.offset
        match (one.metadata or "").split(" "):
            case [label, read_id, _] if label == LABEL and read_id != topic_id:
                _log_new_topic(*partition)
                return 0
            case [label, _, cluster] if label == LABEL:
                if (offset := kept.limit(partition, Bookmark(topic_id, one.offset), cluster)) < one.offset:
                    text = "the cluster has %s/%d only up to %d; going back from %d"
                    log.warning(text, *partition, offset, one.offset)
                return offset
        return one.offset

    def _exchange(self, wanted: Iterable[Partition] = (), timeout_s: float = QUERY_S_MAX) -> Kept:
        """Store the bookmarks and read further ones. Go back if the cluster was recovered meanwhile."""
        runs = {(run.topic, run.partition): run for run in self._runs.values()}
        reached = {key: Bookmark(run.topic_id, max(run.stored_offset, 0)) for key, run in runs.items()}
        kept = exchange(self._client, self._settings, self._epoch, dict.fromkeys(wanted) | reached, timeout_s)
        if kept.epoch != self._epoch:
            self._cluster = kept.cluster
            for key, run in runs.items():
                if run.next_offset >= 0:
                    self._rewind(run, kept.limit(key, reached[key], run.cluster), {})
                run.cluster = kept.cluster
            self._epoch = kept.epoch
        return kept

    def _await_exchange(self, wanted: list[Partition], check_deadline: Callable[[], None]) -> Kept:
        has_warned = False
        while True:
            try:
                return self._exchange(wanted, START_QUERY_S_MAX)
            except ClusterError as error:
                if not has_warned:
                    has_warned = True
                    log.warning("waiting for the cluster's bookmarks: %s", error.condition)
            check_deadline()
            time.sleep(RETRY_S)

    def _has_caught_up(self, run: _Run) -> bool:
        start, end = self._fetched_bounds(run)
        if run.first_end < 0:
            run.first_end = end
        return 0 <= min(run.first_end, end) <= max(run.stored_offset, start)

    def _ids(self) -> dict[Partition, str]:
        """Return nothing if Kafka does not answer; the next check asks again."""
        try:
            return topic_ids(self._admin, (run.topic for run in self._runs.values()), QUERY_S_MAX)
        except KafkaException:
            return {}

    def _rewind(self, run: _Run, offset: int, ids: dict[Partition, str]) -> None:
        """Begin a new pass at `offset`, or at the start if the topic has a new id."""
        topic_id = ids.get((run.topic, run.partition), run.topic_id)
        if is_new := topic_id != run.topic_id:
            offset = 0
        self._consumer.seek(run.at(offset))  # this resets librdkafka's position
        if is_new:
            _log_new_topic(run.topic, run.partition)
        else:
            text = "the offsets of %s/%d went back from %d; reading on from %d"
            log.warning(text, run.topic, run.partition, run.next_offset, offset)
        # After a truncation, records before `offset` may still be unfinished.
        safe_offset = min(run.stored_offset, offset)
        run, self._is_behind = (
            _Run(run.topic, run.partition, topic_id, self._cluster, offset, safe_offset),
            True,
        )
        self._runs[run.topic, run.partition] = run
        if safe_offset >= 0:
            store(self._consumer, [run.at(safe_offset)])
            commit(self._consumer, [run.at(safe_offset)], self._settings)

    def _log_removed(self, run: _Run, offset: int) -> None:
        """Compaction and transactions leave gaps too, but not before the partition's start."""
        if (count := min(self._fetched_bounds(run)[0], offset) - run.next_offset) > 0:
            text = "Kafka removed %d records of %s/%d before they were read; reading on from %d"
            log.warning(text, count, run.topic, run.partition, offset)

    def _fetched_bounds(self, run: _Run) -> tuple[int, int]:
        """Return a partition's start and end as of the last fetch; negative if it failed."""
        return self._consumer.get_watermark_offsets(run.at(0), cached=True) or (-1, -1)


def _log_new_topic(topic: str, partition: int) -> None:
    log.warning("the topic %s was created again; reading partition %d from its start", topic, partition)
