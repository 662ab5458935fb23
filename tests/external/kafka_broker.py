"""A real Kafka broker on loopback. Tests request the fixture `kafka`; topics are created on first use."""

import contextlib
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

import pytest

from tests.external.downloads import jars
from tests.external.servers import HOST, START_S_MAX, free_ports, serving

BROKER = "org.apache.kafka:kafka_2.13:4.3.1"
WAIT_S = 120
PROPERTIES = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
listeners=PLAINTEXT://{broker},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{broker}
controller.listener.names=CONTROLLER
log.dirs=data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=3000
"""


class Broker:
    """Writes and reads topics. `servers` is the value for ``bootstrap.servers``."""

    def __init__(self, servers):
        self.servers = servers

    def produce(self, topic, values):
        from confluent_kafka import Producer

        errors = []
        producer = Producer({"bootstrap.servers": self.servers, "max.in.flight": 1})
        for value in values:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(WAIT_S) == 0 and not any(errors), errors

    def messages(self, topic):
        """Return all messages that a topic of one partition has now."""
        from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

        settings = {"group.id": uuid.uuid4().hex, "enable.partition.eof": True, "enable.auto.commit": False}
        found, deadline = [], time.monotonic() + WAIT_S
        with contextlib.closing(Consumer({"bootstrap.servers": self.servers, **settings})) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            while (message := consumer.poll(max(0, deadline - time.monotonic()))) is not None:
                if message.error():
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    return found
                found.append(message)
        raise TimeoutError(f"the end of {topic} was not reached")


@contextlib.contextmanager
def running_broker(folder):
    """Yield a new `Broker` that keeps its data in `folder`."""
    port, controller = free_ports(2)
    settings = folder / "kafka.properties"
    settings.write_text(PROPERTIES.format(broker=f"{HOST}:{port}", controller=f"{HOST}:{controller}"))
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{jars(BROKER)}/*"]
    storage = [*java, "kafka.tools.StorageTool", "format", "-t", "c3BhcmstdGVzdC1rYWZrYQ", "-c", settings]
    subprocess.run(storage, cwd=folder, check=True, timeout=START_S_MAX)
    with serving([*java, "kafka.Kafka", settings], port, folder):
        yield Broker(f"{HOST}:{port}")


@pytest.fixture(scope="session")
def kafka(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("kafka")) as broker:
        yield broker


if __name__ == "__main__":  # runs a command with a temporary broker's address as its last argument
    with tempfile.TemporaryDirectory() as scratch, running_broker(Path(scratch)) as temporary:
        sys.exit(subprocess.call([*sys.argv[1:], temporary.servers]))
