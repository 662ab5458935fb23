"""The bridge's loop: consume, match, produce, and only then let the offsets be committed.

Batches pass each stage in order and none is skipped, so a stored offset covers only finished records. The
cluster matches one batch while the loop produces the previous one and consumes the next. Every wait is
short, because a consumer that is not polled loses its partitions and holds up its group's rebalances.
Only a new assignment waits for as long as the cluster is away, since its bookmarks say where to start.
"""

import logging
import math
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from pubsub_cluster.base.errors import ForbiddenError, PubSubError
from pubsub_cluster.client import Client
from pubsub_cluster.gateway.kafka.clients import check_topic, closing_clients, new_client
from pubsub_cluster.gateway.kafka.decoding import Events, events_of
from pubsub_cluster.gateway.kafka.errors import RETRIABLE_ERRORS, WARNING_INTERVAL_S, describe
from pubsub_cluster.gateway.kafka.matching import MatchRequest, Outcome
from pubsub_cluster.gateway.kafka.offsets import CommitMonitor
from pubsub_cluster.gateway.kafka.outbox import Outbox
from pubsub_cluster.gateway.kafka.positions import Position, Positions
from pubsub_cluster.gateway.kafka.records import Outgoing, Place, dead_letter, results
from pubsub_cluster.gateway.kafka.settings import Settings
from pubsub_cluster.language.documents import repair_json
from pubsub_cluster.protocol.envelopes import unopened_warning
from pubsub_cluster.readers.envelopes.control import ControlLog

BATCHES_PENDING_MAX = 128  # more than the cluster can answer within the producer's `linger.ms`
STOP_S_MAX = 10.0
POLL_S = 0.05
UNPOLLED_S_MAX = 5.0

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Totals:
    """What a bridge has processed."""

    record_count: int = 0
    match_count: int = 0
    dead_letter_count: int = 0
    tombstone_count: int = 0


class _Batch(NamedTuple):
    events: Events
    undecoded: list[Message]  # further records, if the events are too large to hold at once
    offsets: list[Position]  # after all of them
    request: MatchRequest


class Bridge:
    """One member of a consumer group; call `run` once."""

    def __init__(self, client: Client, settings: Settings) -> None:
        self.totals = Totals()
        self._client, self._settings = client, settings
        self._commits = CommitMonitor(settings)
        self._producer = new_client(Producer, "producer", settings)
        self._consumer = new_client(Consumer, "consumer", settings, on_commit=self._commits.on_commit)
        admin = new_client(AdminClient, "consumer", settings)
        self._positions = Positions(self._consumer, admin, client, settings)
        self._skipped: list[list[TopicPartition]] = []  # by topic, to start at their ends if the group is new
        self._size_bytes_max = settings.record_size_bytes_max()
        self._unpolled_s_max = min(UNPOLLED_S_MAX, settings.poll_interval_s_max() / 3)
        self._batches: deque[_Batch] = deque()  # only the first is in flight, so listeners keep the order
        self._outbox = Outbox(self._producer)
        self._unopened: set[str] = set()  # the envelopes that the log has warned of
        self._control_log = ControlLog(log)
        self._is_paused = False
        self._deadline_s = math.inf
        self._warned_s = -math.inf
        self._failure: BaseException | None = None

    def stop(self) -> None:
        """Make `run` finish the records it has read and return. Safe in signal handlers and threads."""
        self._deadline_s = min(self._deadline_s, time.monotonic() + STOP_S_MAX)

    def run(self) -> None:
        """Process records until `stop`. After an error, unfinished records remain uncommitted."""
        with closing_clients(self._consumer, self._producer, self._settings):
            try:
                self._subscribe()
                while self._deadline_s == math.inf:
                    read_ahead = 1 if self._read() else 0
                    self._set_paused(not self._work(read_ahead, BATCHES_PENDING_MAX))
                while not self._work(0, 0):
                    self._check_deadline()
                    self._set_paused(True)
                    self._read()
                self._positions.check_ends(asks_always=True)  # before the last commit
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
            partitions = check_topic(self._consumer, topic, settings)
            if settings.starts_at_end():
                self._skipped.append(partitions)
        for topic in (settings.output, settings.dead_letters):
            check_topic(self._producer, topic, settings)
        log.info("joining the group %s", settings.client_properties("consumer")["group.id"])
        self._consumer.subscribe(list(settings.inputs), on_assign=self._on_assign, on_revoke=self._on_revoke)

    def _read(self) -> bool:
        """Poll the consumer, which also runs its callbacks; return whether there were records."""
        self._positions.check()
        messages = self._consumer.consume(self._settings.batch_records, POLL_S)
        if self._failure is not None:
            raise self._failure
        self._commits.check()
        records = []
        for message in messages:
            if (error := message.error()) is None:
                records.append(message)
            elif error.code() in RETRIABLE_ERRORS:
                log.warning("%s", describe(error, self._settings))
            else:
                raise KafkaException(error)
        records = self._positions.take(records)
        if records or not self._batches:  # a transaction marker moves the position without a record
            self._batches.append(self._batch_of(records, self._positions.current()))
            self._batches[0].request.start()
        return bool(records)

    def _batch_of(self, records: list[Message], offsets: list[Position]) -> _Batch:
        events = events_of(records, self._settings.envelope)
        if events.unopened is not None and events.unopened not in self._unopened:
            self._unopened.add(events.unopened)
            log.warning("%s", unopened_warning(events.unopened, "--envelope "))
        self._control_log.add(events.notes)
        request = MatchRequest(self._client, events.documents(), events.unopened)
        return _Batch(events, records[len(events.records) :], offsets, request)

    def _work(self, unmatched_max: int, pending_max: int) -> bool:
        """Work until only so many batches wait for the cluster and for Kafka; False if time ran out."""
        end_s = time.monotonic() + self._unpolled_s_max
        self._outbox.poll(0)
        while True:
            for offsets in self._outbox.acknowledged():
                self._positions.store(offsets)
            if len(self._batches) > unmatched_max and not self._outbox.is_full:
                self._match_first()
            elif len(self._outbox) > pending_max or self._outbox.is_full:
                self._outbox.poll(POLL_S)
            else:
                return True
            if time.monotonic() > min(end_s, self._deadline_s):
                return False

    def _match_first(self) -> None:
        """Wait briefly for the batch in flight. Once it is answered, send the next and write the results."""
        outcomes = self._batches[0].request.outcomes(POLL_S)
        if outcomes is None:
            self._outbox.poll(0)
            return
        batch = self._batches.popleft()
        if batch.undecoded:
            self._batches.appendleft(self._batch_of(batch.undecoded, batch.offsets))
        if self._batches:
            self._batches[0].request.start()
        self._outbox.write([] if batch.undecoded else batch.offsets, self._outgoing(batch.events, outcomes))
        self.totals.record_count += len(batch.events.records)

    def _set_paused(self, is_paused: bool) -> None:
        self._positions.check_ends()  # or a partition would resume from a position that is gone
        if is_paused:  # every time, since partitions may have been assigned in between
            self._consumer.pause(self._consumer.assignment())
        elif self._is_paused:
            self._consumer.resume(self._consumer.assignment())
        self._is_paused = is_paused

    def _outgoing(self, events: Events, outcomes: list[Outcome]) -> Iterator[tuple[str, Outgoing]]:
        settings, size_bytes_max, stop = self._settings, self._size_bytes_max, 0
        for event_idx, error in events.errors.items():
            outcomes[event_idx] = error
        for record, count in events.records:
            first, stop = stop, stop + count
            if not count:
                self.totals.tombstone_count += record.value() is None
            elif count > 1 and not any(isinstance(outcome, list) for outcome in outcomes[first:stop]):
                count = 1  # nothing was published, so the whole record can be sent again
            for event_idx in range(first, first + count):
                outcome, text = outcomes[event_idx], events.texts[event_idx]
                place = Place(event_idx - first, count) if count > 1 else None
                if not isinstance(outcome, list):
                    self._count_dead_letter()
                    value = text if place else record.value() or b""
                    yield settings.dead_letters, dead_letter(record, place, value, outcome, size_bytes_max)
                elif outcome or settings.with_unmatched:
                    self.totals.match_count += len(outcome)
                    event = repair_json(bytes(text)) if settings.with_event else None
                    for result in results(record, place, outcome, event, size_bytes_max):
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

    def _on_assign(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        try:
            while self._skipped:  # only once: a partition or topic that appears later is read whole
                self._positions.skip_to_end(self._skipped.pop(), self._check_deadline)
            self._positions.assign(partitions, self._check_deadline)
        except Exception as error:  # `_read` raises it, outside librdkafka's callback
            self._failure = error
        log.info("assigned: %s", ", ".join(f"{one.topic}/{one.partition}" for one in partitions) or "nothing")

    def _on_revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        """Finish what was read if that is quick, so that the next owner need not repeat it."""
        if self._failure is None:  # after a failure, a later batch's offsets would cover the failed one
            try:
                self._work(0, 0)
                if self._is_paused:  # they would still be paused when they are assigned again
                    self._consumer.resume(partitions)
            except Exception as error:
                self._failure = error
        try:
            self._positions.revoke(partitions)
        except Exception as error:
            self._failure = self._failure or error

    def _check_deadline(self) -> None:
        if time.monotonic() > self._deadline_s:
            raise PubSubError(
                "the bridge was stopped while waiting for the cluster or Kafka",
                remedy="Nothing is lost: the next start reads the unfinished records again.",
            )
