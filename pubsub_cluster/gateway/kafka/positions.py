"""How far each partition has been read, also when its offsets go back, as those of a new topic do.

librdkafka then fetches from the earlier offset, but leaves its own position where it was. It would report
that position, and resume from it after a pause. Its background commits never go back either.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition

from pubsub_cluster.gateway.kafka.offsets import commit, committed, store
from pubsub_cluster.gateway.kafka.settings import Settings

QUERY_S_MAX = 1.0

log = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _Run:
    """One pass over a partition, in which offsets only rise. They are negative until they are known."""

    topic: str
    partition: int
    next_offset: int
    stored_offset: int

    def at(self, offset: int) -> TopicPartition:
        return TopicPartition(self.topic, self.partition, offset)


class Position(NamedTuple):
    """The offset after some records, and the pass in which they were read."""

    run: _Run
    offset: TopicPartition


class Positions:
    """Follows the partitions that a consumer is assigned."""

    def __init__(self, consumer: Consumer, settings: Settings) -> None:
        self._consumer, self._settings = consumer, settings
        self._runs: dict[tuple[str | None, int | None], _Run] = {}

    def assign(self, partitions: list[TopicPartition]) -> None:
        """Start at the committed offsets."""
        for one in committed(self._consumer, partitions, self._settings) if partitions else ():
            self._runs[one.topic, one.partition] = _Run(one.topic, one.partition, one.offset, one.offset)

    def revoke(self, partitions: list[TopicPartition]) -> None:
        """Leave the unfinished records to the next owner."""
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
        for run, offset in gone_back.items():
            self._rewind(run, offset)
        return taken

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
                    self._rewind(run, bounds[0])

    def current(self) -> list[Position]:
        """Return the offsets after all that was taken, including transaction markers and aborted records."""
        positions = []
        for one in self._consumer.position(self._consumer.assignment()):
            if one.offset >= 0 and (run := self._runs.get((one.topic, one.partition))):
                run.next_offset = max(run.next_offset, one.offset)
                positions.append(Position(run, one))
        return positions

    def store(self, positions: list[Position]) -> None:
        """Let the next commit include these offsets, except those of a pass that has ended."""
        valid = [(run, one) for run, one in positions if self._runs.get((run.topic, run.partition)) is run]
        store(self._consumer, [one for _, one in valid])
        for run, one in valid:
            run.stored_offset = one.offset

    def _rewind(self, run: _Run, offset: int) -> None:
        text = "the offsets of %s/%d went back from %d; reading on from %d"
        log.warning(text, run.topic, run.partition, run.next_offset, offset)
        self._consumer.seek(run.at(offset))  # this resets librdkafka's position
        # After a truncation, records before `offset` may still be unfinished.
        safe_offset = min(run.stored_offset, offset)
        self._runs[run.topic, run.partition] = _Run(run.topic, run.partition, offset, safe_offset)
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
