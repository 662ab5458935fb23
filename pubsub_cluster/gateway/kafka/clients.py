"""Creates and closes the Kafka clients, and passes on their logs without secrets."""

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.gateway.kafka.errors import describe
from pubsub_cluster.gateway.kafka.offsets import COMMIT_REMEDY, commit_stored
from pubsub_cluster.gateway.kafka.settings import Settings

CONNECT_S_MAX, CONNECT_STEP_S = 15.0, 0.2
CLOSE_S_MAX = 10.0
log = logging.getLogger(__name__)


class _RedactingLogger:
    """Takes the place of a `logging.Logger` for librdkafka."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    def log(self, level: int, template: str, *values: object) -> None:
        text = template % values
        if "will be ignored by this" not in text:  # both clients get the properties without a prefix
            log.log(level, "%s", self._settings.redacted(text))


def new_client[Client](
    kind: Callable[[dict[str, Any]], Client], role: str, settings: Settings, **callbacks: Any
) -> Client:
    """Return the ``consumer`` or the ``producer``, or raise `CallerError`."""
    try:
        return kind({**settings.client_properties(role), "logger": _RedactingLogger(settings), **callbacks})
    except (KafkaException, TypeError, ValueError) as error:
        raise CallerError(
            f"the Kafka {role}'s properties are invalid",
            seen=describe(error.args[0], settings),
            remedy="Use librdkafka's properties; some differ from those of Java clients.",
        ) from None


@contextlib.contextmanager
def closing_clients(consumer: Consumer, producer: Producer, settings: Settings) -> Iterator[None]:
    """On exit, commit the stored offsets, leave the group and drop undelivered records.

    Raises `PubSubError` if that commit fails, unless another exception is already being raised.
    """
    commit_error: KafkaError | None = KafkaError(KafkaError._TIMED_OUT, f"no answer in {CLOSE_S_MAX:.0f} s")

    def close() -> None:
        nonlocal commit_error
        commit_error = commit_stored(consumer)  # `close` commits too, but does not tell the result
        consumer.close()
        producer.purge()
        producer.close()

    try:
        yield
    finally:
        # These calls have no timeout, and block while a broker does not respond.
        thread = threading.Thread(target=close, daemon=True)
        thread.start()
        thread.join(CLOSE_S_MAX)
        if thread.is_alive():
            log.warning("Kafka does not respond; closing without it")
    if commit_error is not None:
        raise PubSubError(
            "the last offsets could not be committed",
            seen=describe(commit_error, settings),
            remedy=COMMIT_REMEDY,
        )


def check_topic(client: Consumer | Producer, topic: str, settings: Settings) -> list[TopicPartition]:
    """Return a topic's partitions, or raise unless it exists or the broker creates it.

    A consumer must not have subscribed yet.
    """
    deadline_s = time.monotonic() + CONNECT_S_MAX
    while True:
        try:
            found = client.list_topics(topic, timeout=CONNECT_S_MAX).topics[topic]
        except KafkaException as failure:
            client.poll(0)  # logs the cause, such as a refused password
            raise PubSubError(
                "cannot connect to Kafka",
                seen=describe(failure.args[0], settings),
                remedy="Check --brokers and the security properties.",
            ) from None
        if (error := found.error) is None:
            return [TopicPartition(topic, number) for number in found.partitions]
        if time.monotonic() > deadline_s:
            raise CallerError(
                f"the topic {topic} is not available",
                seen=describe(error, settings),
                remedy="Create it, and give the bridge access to it.",
            )
        time.sleep(CONNECT_STEP_S)
