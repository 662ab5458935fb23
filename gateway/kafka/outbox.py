"""Produces records, and releases a batch's offsets once Kafka has acknowledged it and all earlier ones."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from confluent_kafka import KafkaError, Message, Producer

from pubsub_cluster.gateway.kafka.records import Outgoing
from pubsub_cluster.language.errors import PubSubError

POLL_S = 0.05


@dataclass(slots=True)
class _Batch:
    last_records: list[Message]  # one for each input partition
    unacknowledged_count: int = 0


class Outbox:
    """Batches in flight to Kafka; `on_wait` may raise to end a wait."""

    def __init__(self, producer: Producer, on_wait: Callable[[], None]) -> None:
        self._producer, self._on_wait = producer, on_wait
        self._batches: deque[_Batch] = deque()
        self._failure: PubSubError | None = None

    def write(self, consumed: list[Message], outgoing: Iterable[tuple[str, Outgoing]]) -> None:
        """Produce, by topic, everything that results from the `consumed` records."""
        batch = _Batch(list({(one.topic(), one.partition()): one for one in consumed}.values()))

        def on_delivery(error: KafkaError | None, message: Message) -> None:
            if error is None:
                batch.unacknowledged_count -= 1
            elif self._failure is None:
                self._failure = _undelivered(error, message)

        for topic, (value, key, headers) in outgoing:
            batch.unacknowledged_count += 1
            while True:
                try:
                    self._producer.produce(
                        topic, value, key, headers=headers or None, on_delivery=on_delivery
                    )
                    break
                except BufferError:
                    self._poll(POLL_S)
        self._batches.append(batch)

    def acknowledged(self, pending_max: int) -> Iterator[Message]:
        """Yield the input records up to which it is safe to commit, until `pending_max` batches remain."""
        self._poll(0)
        while self._batches:
            if not self._batches[0].unacknowledged_count:
                yield from self._batches.popleft().last_records
            elif len(self._batches) > pending_max:
                self._poll(POLL_S)
            else:
                break

    def _poll(self, timeout_s: float) -> None:
        self._producer.poll(timeout_s)
        if self._failure is not None:
            raise self._failure
        if timeout_s:
            self._on_wait()


def _undelivered(error: KafkaError, message: Message) -> PubSubError:
    # Brokers refuse whole batches, so the record may be innocent and must not become a dead letter.
    remedy = "Correct the cause"
    if error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
        remedy = "Set --kafka-option producer.message.max.bytes to the topic's max.message.bytes"
    return PubSubError(
        f"Kafka did not accept a record for the topic {message.topic()}",
        seen=error.str(),
        remedy=f"{remedy}, and restart the bridge. It will read the unfinished records again.",
    )
