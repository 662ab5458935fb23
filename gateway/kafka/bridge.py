"""The bridge's loop: consume, match, produce, and only then let the offsets be committed.

Batches pass each stage in order and none is skipped, so a stored offset covers only finished records. The
cluster matches one batch while the loop produces the previous one and consumes the next.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from pubsub_cluster.client import Client
from pubsub_cluster.gateway.kafka.clients import check_topic, closing_clients, describe, new_client
from pubsub_cluster.gateway.kafka.matching import MatchRequest, Outcome
from pubsub_cluster.gateway.kafka.outbox import POLL_S, Outbox
from pubsub_cluster.gateway.kafka.records import Outgoing, dead_letter, document_of, results
from pubsub_cluster.gateway.kafka.settings import Settings
from pubsub_cluster.language.errors import ForbiddenError, PubSubError

BATCHES_PENDING_MAX = 128  # more than the cluster can answer within the producer's `linger.ms`
STOP_S_MAX = 10.0
WARNING_INTERVAL_S = 10.0
# The consumer recovers from these by itself. Others, such as undecodable data, could make it skip records.
TRANSIENT_ERRORS = (
    KafkaError._MAX_POLL_EXCEEDED,
    KafkaError._PARTITION_EOF,
    KafkaError._TRANSPORT,
    KafkaError._TIMED_OUT,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
)

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Totals:
    """What a bridge has processed."""

    record_count: int = 0
    match_count: int = 0
    dead_letter_count: int = 0
    tombstone_count: int = 0


class _InFlight(NamedTuple):
    records: list[Message]
    events: list[Message]  # the records that are not tombstones
    request: MatchRequest


class Bridge:
    """One member of a consumer group; call `run` once."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self.totals = Totals()
        self._client, self._settings = client, settings
        self._producer = new_client(Producer, "producer", settings)
        self._consumer = new_client(Consumer, "consumer", settings)
        self._size_bytes_max = settings.record_size_bytes_max()
        self._outbox = Outbox(self._producer, self._check_deadline)
        self._in_flight: _InFlight | None = None
        self._deadline_s = math.inf
        self._warned_s = -math.inf
        self._failure: BaseException | None = None

    def stop(self) -> None:
        """Make `run` finish the records it has read and return. Safe in signal handlers and threads."""
        self._deadline_s = min(self._deadline_s, time.monotonic() + STOP_S_MAX)

    def run(self) -> None:
        """Process records until `stop`. After an error, unfinished records remain uncommitted."""
        with closing_clients(self._consumer, self._producer):
            try:
                self._subscribe()
                while self._deadline_s == math.inf:
                    self._advance(self._consume())
                    self._store_offsets(BATCHES_PENDING_MAX)
                self._drain()
            except BaseException as error:
                self._failure = error
                if not isinstance(error, KafkaException):
                    raise
                raise PubSubError(
                    "Kafka reported an error",
                    seen=describe(error.args[0], self._settings),
                    remedy="Correct the cause and restart the bridge; unfinished records are read again.",
                ) from None

    def _subscribe(self) -> None:
        settings, caller = self._settings, self._client.whoami()
        if "publisher" not in caller["roles"]:
            raise ForbiddenError(
                "the bridge's account may not publish",
                seen=caller["account"],
                remedy="Use an account that was added with --role publisher.",
            )
        for topic in settings.inputs:
            check_topic(self._consumer, topic, settings)
        for topic in (settings.output, settings.dead_letters):
            check_topic(self._producer, topic, settings)
        log.info("joining the group %s", settings.client_properties("consumer")["group.id"])
        self._consumer.subscribe(list(settings.inputs), on_assign=self._on_assign, on_revoke=self._on_revoke)

    def _consume(self) -> list[Message]:
        messages = self._consumer.consume(self._settings.batch_records, POLL_S)
        if self._failure is not None:
            raise self._failure
        records = []
        for message in messages:
            if (error := message.error()) is None:
                records.append(message)
            elif error.code() in TRANSIENT_ERRORS:
                log.warning("%s", describe(error, self._settings))
            else:
                raise KafkaException(error)
        return records

    def _advance(self, records: list[Message]) -> None:
        """Finish the batch in flight and send the next. With only one in flight, listeners keep the order."""
        previous, self._in_flight = self._in_flight, None
        outcomes = previous.request.outcomes() if previous else []
        if records:
            events = [record for record in records if record.value() is not None]
            request = MatchRequest(self._client, list(map(document_of, events)), self._check_deadline)
            self._in_flight = _InFlight(records, events, request)
        if previous:
            self._outbox.write(previous.records, self._outgoing(previous.events, outcomes))
            self.totals.tombstone_count += len(previous.records) - len(previous.events)
            self.totals.record_count += len(previous.records)

    def _outgoing(self, events: list[Message], outcomes: list[Outcome]) -> Iterator[tuple[str, Outgoing]]:
        settings = self._settings
        for record, outcome in zip(events, outcomes, strict=True):
            if not isinstance(outcome, list):
                self._count_dead_letter()
                yield settings.dead_letters, dead_letter(record, outcome, self._size_bytes_max)
            elif outcome or settings.with_unmatched:
                self.totals.match_count += len(outcome)
                for result in results(record, outcome, settings.with_event, self._size_bytes_max):
                    yield settings.output, result

    def _count_dead_letter(self) -> None:
        self.totals.dead_letter_count += 1
        if time.monotonic() > self._warned_s + WARNING_INTERVAL_S:
            self._warned_s = time.monotonic()
            # The error may quote the event, so it stays out of the log.
            log.warning(
                "refused records: %d so far; see %s",
                self.totals.dead_letter_count,
                self._settings.dead_letters,
            )

    def _store_offsets(self, pending_max: int) -> None:
        for record in self._outbox.acknowledged(pending_max):
            try:
                self._consumer.store_offsets(message=record)
            except KafkaException as error:
                if error.args[0].code() != KafkaError._STATE:  # the partition's new owner repeats the records
                    raise

    def _drain(self) -> None:
        self._advance([])
        self._store_offsets(0)

    def _on_assign(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        log.info("assigned: %s", ", ".join(f"{one.topic}/{one.partition}" for one in partitions) or "nothing")

    def _on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        """Finish what was read, so that the next owner need not repeat it."""
        if self._failure is None:  # after a failure, a later batch's offsets would cover the failed one
            try:
                self._drain()
            except Exception as error:  # `_consume` raises it, outside librdkafka's callback
                self._failure = error

    def _check_deadline(self) -> None:
        if time.monotonic() > self._deadline_s:
            raise PubSubError(
                "the bridge was stopped while waiting for the cluster or Kafka",
                remedy="Nothing is lost: the next start reads the unfinished records again.",
            )
