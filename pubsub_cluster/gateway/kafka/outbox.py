"""Writes results to Kafka, and says which offsets of the input are safe to commit.

Committing an offset also commits everything before it. A batch's offsets are therefore released only when
Kafka has acknowledged the results of that batch and of all earlier batches. If Kafka refuses a result, the
bridge stops, and reads the unfinished records again after a restart.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from confluent_kafka import KafkaError, Message, Producer

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.gateway.kafka.positions import Position
from pubsub_cluster.gateway.kafka.records import Outgoing


@dataclass(slots=True)
class _Batch:
    offsets: list[Position]
    unsent: deque[tuple[str, Outgoing]]
    unacknowledged_count: int
    failure: PubSubError | None = None

    def on_delivery(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.unacknowledged_count -= 1
        elif self.failure is None:
            self.failure = _undelivered(error, message)


class Outbox:
    """Batches in flight to Kafka. No call waits for longer than it is told to."""

    def __init__(self, producer: Producer) -> None:
        self._producer = producer
        self._batches: deque[_Batch] = deque()

    def __len__(self) -> int:
        return len(self._batches)

    @property
    def is_full(self) -> bool:
        """Whether the producer's queue has not yet taken all of the last batch."""
        return bool(self._batches and self._batches[-1].unsent)

    def write(self, offsets: list[Position], outgoing: Iterable[tuple[str, Outgoing]]) -> None:
        """Produce, by topic, the results of the records up to `offsets`. The outbox must not be full."""
        unsent = deque(outgoing)
        self._batches.append(_Batch(offsets, unsent, len(unsent)))
        self._produce()

    def poll(self, timeout_s: float) -> None:
        """Take acknowledgements, and produce what there is room for."""
        self._producer.poll(timeout_s)
        if self.is_full:
            self._produce()

    def acknowledged(self) -> Iterator[list[Position]]:
        """Yield the offsets that are safe to commit; raise at a batch that Kafka did not accept."""
        while self._batches and not self._batches[0].unacknowledged_count:
            yield self._batches.popleft().offsets
        if self._batches and (failure := self._batches[0].failure) is not None:
            raise failure

    def _produce(self) -> None:
        batch = self._batches[-1]
        unsent, on_delivery = batch.unsent, batch.on_delivery
        while unsent:
            topic, (value, key, headers) = unsent[0]
            try:
                self._producer.produce(topic, value, key, headers=headers or None, on_delivery=on_delivery)
            except BufferError:
                return
            unsent.popleft()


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
