"""Asks Kafka for the ids of topics. A topic that is deleted and created again gets a new one."""

from collections.abc import Iterable

from confluent_kafka import KafkaError, KafkaException, TopicCollection
from confluent_kafka.admin import AdminClient

type Partition = tuple[str, int]


def topic_ids(admin: AdminClient, topics: Iterable[str], timeout_s: float) -> dict[Partition, str]:
    """Return the topic's id for each partition that exists; raises `KafkaException`."""
    ids: dict[Partition, str] = {}
    admin.poll(0)  # passes on its log
    if names := sorted(set(topics)):
        for topic, answer in admin.describe_topics(TopicCollection(names), request_timeout=timeout_s).items():
            try:
                found = answer.result()
            except KafkaException as error:
                if error.args[0].code() != KafkaError.UNKNOWN_TOPIC_OR_PART:
                    raise
            else:
                ids |= {(topic, one.id): str(found.topic_id) for one in found.partitions}
    return ids
