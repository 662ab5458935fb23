"""The bridge's topics and librdkafka properties. Error messages here never quote a property's value."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.protocol.envelopes import check_envelope

DEFAULTS = {
    "consumer": {
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": "1000",
        "fetch.queue.backoff.ms": "10",  # librdkafka's one second starves a fast consumer
        "max.poll.interval.ms": "300000",
        "queued.max.messages.kbytes": "8192",
    },
    "producer": {
        "enable.idempotence": "true",
        "linger.ms": "25",  # longer than writing one batch takes, so that it needs few requests
        "message.max.bytes": "1000000",
        "partitioner": "murmur2_random",  # as Java clients do
        "queue.buffering.max.kbytes": "65536",
    },
}
# Offsets are committed in the background, but only those that the bridge has stored.
REQUIRED = {
    "consumer": {"enable.auto.commit": "true", "enable.auto.offset.store": "false"},
    "producer": {},
}
REFUSED = ("transactional.id", "delivery.report.only.error")
_TOPIC = re.compile(r"[\w.-]{1,249}", re.ASCII)
_PROPERTY = re.compile(r"([a-z][a-z0-9_.]*)\s*=\s*(.*)", re.DOTALL)
_SECRET = re.compile(r"password|passphrase|secret|key\.pem|(jaas|oauthbearer)\.config")


def parse_properties(lines: Iterable[str], source: str) -> dict[str, str]:
    """Read ``name=value`` lines, skipping blanks and comments; `source` precedes the number in an error."""
    properties = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if found := _PROPERTY.fullmatch(line):
            properties[found[1]] = found[2]
        elif line and not line.startswith(("#", "!")):
            raise CallerError(
                f"{source} {number} is not a Kafka property",
                remedy="Write name=value, such as security.protocol=SASL_SSL.",
            )
    return properties


@dataclass(frozen=True)
class Settings:
    """What a bridge reads and writes. The prefix ``consumer.`` or ``producer.`` restricts a property."""

    inputs: tuple[str, ...]
    output: str
    dead_letters: str
    properties: Mapping[str, str] = field(repr=False)
    batch_records: int = 1_000
    with_event: bool = True
    with_unmatched: bool = False
    envelope: str | None = None

    def __post_init__(self) -> None:
        check_envelope(self.envelope)
        topics = [*self.inputs, self.output, self.dead_letters]
        for topic in topics:
            if not _TOPIC.fullmatch(topic):
                raise CallerError("invalid topic name", seen=topic, limit="1 to 249 of a-z A-Z 0-9 . _ -")
            if topics.count(topic) > 1:
                raise CallerError(
                    "a topic is named twice",
                    seen=topic,
                    remedy="Use different topics for events, matches and dead letters.",
                )
        for role in DEFAULTS:
            _check(role, self.client_properties(role))

    def client_properties(self, role: str) -> dict[str, str]:
        """Return the configuration of the ``consumer`` or the ``producer``."""
        # librdkafka would also jump to the end once retention has removed a single unread record.
        return {
            name: "earliest" if _is_latest(name, value) else value
            for name, value in self._given_properties(role).items()
        }

    def _given_properties(self, role: str) -> dict[str, str]:
        shared, own = {}, {}
        for name, value in self.properties.items():
            prefix, _, rest = name.partition(".")
            if prefix == role:
                own[rest] = value
            elif prefix not in DEFAULTS:
                shared[name] = value
        names = {"client.id": "pubsub-cluster"}
        if role == "consumer":  # bridges with different outputs must not share the records
            names["group.id"] = f"pubsub-cluster.{self.output}"
        return names | DEFAULTS[role] | REQUIRED[role] | shared | own

    def record_size_bytes_max(self) -> int:
        """Return the size of the largest record that the producer takes; it must also fit the queue."""
        producer = self.client_properties("producer")
        try:
            return min(int(producer["message.max.bytes"]), int(producer["queue.buffering.max.kbytes"]) << 10)
        except ValueError:
            raise CallerError("message.max.bytes and queue.buffering.max.kbytes must be integers") from None

    def starts_at_end(self) -> bool:
        """Return whether a new group skips the records that its topics have."""
        return any(_is_latest(*one) for one in self._given_properties("consumer").items())

    def poll_interval_s_max(self) -> float:
        """Return how long the consumer keeps its partitions without being polled."""
        try:
            return int(self.client_properties("consumer")["max.poll.interval.ms"]) / 1000
        except ValueError:
            raise CallerError("max.poll.interval.ms must be an integer") from None

    def redacted(self, text: str) -> str:
        """Remove secret values from a message of librdkafka."""
        secrets = [value for name, value in self.properties.items() if value and _SECRET.search(name)]
        for secret in sorted(secrets, key=len, reverse=True):
            text = text.replace(secret, "[redacted]")
        return text


def _is_latest(name: str, value: str) -> bool:
    is_policy = name.removeprefix("topic.") == "auto.offset.reset"
    return is_policy and value.lower() in ("latest", "largest", "end")


def _check(role: str, properties: Mapping[str, str]) -> None:
    brokers = properties.get("bootstrap.servers")
    if not brokers or "@" in brokers:
        raise CallerError(
            "the Kafka brokers are missing or malformed",
            remedy="Give --brokers HOST:PORT, and put credentials in --kafka-config.",
        )
    for name, value in properties.items():
        unacknowledged = name.rpartition(".")[2] == "acks" and value not in ("all", "-1", "1")
        if unacknowledged or name in REFUSED or REQUIRED[role].get(name, value) != value:
            raise CallerError(
                "a Kafka property conflicts with committing offsets after delivery",
                seen=name,
                remedy="Remove it.",
            )
