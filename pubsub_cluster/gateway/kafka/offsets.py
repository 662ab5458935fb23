"""Decides where the bridge starts to read, commits its offsets, and watches whether the commits succeed.

librdkafka leaves two gaps. It commits nothing before it has consumed a record, so a bridge that starts at the
end would skip to the end again at every restart. It also reports failed background commits only to a
callback, where they would go unnoticed.
"""

import logging
import math
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.gateway.kafka.errors import RETRIABLE_ERRORS, WARNING_INTERVAL_S, describe
from pubsub_cluster.gateway.kafka.settings import Settings

START_S_MAX, START_STEP_S = 15.0, 0.2
# Both must be reached: a rebalance fails many commits in a moment, and an idle bridge commits rarely.
FAILED_COMMITS_MAX, FAILING_S_MAX = 5, 30.0
COMMIT_REMEDY = (
    "Check the brokers and the bridge's access to its consumer group, and restart it. "
    "It repeats the records since the last commit."
)

log = logging.getLogger(__name__)


def commit_ends(consumer: Consumer, partitions: list[TopicPartition], settings: Settings) -> None:
    """Commit the end of each of a topic's partitions, unless the group has an offset for one of them.

    librdkafka commits nothing before it has consumed a record, so every restart would skip to the end again.
    """
    if all(one.offset < 0 for one in committed(consumer, partitions, settings)):
        # Resolved once: a retry must not skip what has arrived since.
        ends = retried(lambda: [_end_of(consumer, one) for one in partitions], "read", settings)
        commit(consumer, ends, settings)


def committed(
    consumer: Consumer, partitions: list[TopicPartition], settings: Settings
) -> list[TopicPartition]:
    """Return the group's offsets, which are negative where it has none."""
    return retried(lambda: _checked(consumer.committed(partitions, START_S_MAX)), "read", settings)


def commit(consumer: Consumer, offsets: list[TopicPartition], settings: Settings) -> None:
    """Commit the offsets at which reading starts, and wait for the broker."""
    retried(lambda: _checked(consumer.commit(offsets=offsets, asynchronous=False)), "committed", settings)


def retried[Result](call: Callable[[], Result], done: str, settings: Settings) -> Result:
    """Make a call that the starting offsets depend on, and repeat it after errors that may pass."""
    deadline_s = time.monotonic() + START_S_MAX
    while True:
        try:
            return call()
        except KafkaException as error:
            if error.args[0].code() not in RETRIABLE_ERRORS or time.monotonic() > deadline_s:
                raise PubSubError(
                    f"the starting offsets could not be {done}",
                    seen=describe(error.args[0], settings),
                    remedy=COMMIT_REMEDY,
                ) from None
        time.sleep(START_STEP_S)


def store(consumer: Consumer, offsets: list[TopicPartition]) -> None:
    """Let the next commit include these offsets."""
    try:
        if offsets:
            consumer.store_offsets(offsets=offsets)
    except KafkaException as error:
        if error.args[0].code() != KafkaError._STATE:  # the partition's new owner repeats the records
            raise


def commit_stored(consumer: Consumer) -> KafkaError | None:
    """Commit the stored offsets and wait for the broker; return the error, if any."""
    try:
        _checked(consumer.commit(asynchronous=False))
    except KafkaException as failure:
        error: KafkaError = failure.args[0]
        return None if error.code() == KafkaError._NO_OFFSET else error
    return None


class CommitMonitor:
    """Follows the background commits, whose failures librdkafka reports only to `on_commit`."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._failed_count = 0
        self._first_failed_s = 0.0
        self._warned_s = -math.inf
        self._failure: PubSubError | None = None

    def on_commit(self, error: KafkaError | None, partitions: list[TopicPartition]) -> None:
        """Record the result of a commit."""
        error = error or _first_error(partitions)
        if error is None:
            if self._failed_count:
                log.info("offsets are committed again")
            self._failed_count = 0
        elif error.code() != KafkaError._NO_OFFSET:
            self._on_failure(describe(error, self._settings))

    def check(self) -> None:
        """Raise if commits keep failing."""
        if self._failure is not None:
            raise self._failure

    def _on_failure(self, reason: str) -> None:
        now_s = time.monotonic()
        if not self._failed_count:
            self._first_failed_s = now_s
        self._failed_count += 1
        if now_s > self._warned_s + WARNING_INTERVAL_S:
            self._warned_s = now_s
            log.warning("committing offsets failed (%d in a row): %s", self._failed_count, reason)
        if self._failed_count >= FAILED_COMMITS_MAX and now_s >= self._first_failed_s + FAILING_S_MAX:
            self._failure = PubSubError(
                "committing offsets keeps failing",
                seen=reason,
                limit=f"{FAILED_COMMITS_MAX} failures in a row over {FAILING_S_MAX:.0f} s",
                remedy=COMMIT_REMEDY,
            )


def _end_of(consumer: Consumer, one: TopicPartition) -> TopicPartition:
    watermarks = consumer.get_watermark_offsets(one, START_S_MAX)
    if watermarks is None:
        raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
    return TopicPartition(one.topic, one.partition, watermarks[1])


def _first_error(partitions: list[TopicPartition]) -> KafkaError | None:
    """A request can succeed as a whole and still fail for some partitions."""
    return next((one.error for one in partitions if one.error is not None), None)


def _checked(partitions: list[TopicPartition]) -> list[TopicPartition]:
    if (error := _first_error(partitions)) is not None:
        raise KafkaException(error)
    return partitions
