"""Topics and running bridges, on a real broker or librdkafka's mock."""

import contextlib
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, Producer, TopicPartition

from pubsub_cluster.gateway.kafka.bridge import Bridge
from pubsub_cluster.gateway.kafka.settings import Settings
from tests.support.clusters import WAIT_S_MAX, wait_until

PARTITIONS = 4  # as the mock creates them


class Topics:
    """The three topics of one bridge, under new names."""

    def __init__(self, servers):
        self.servers = servers
        self.input = uuid.uuid4().hex
        self.output, self.rejects = f"{self.input}.out", f"{self.input}.out.rejects"
        self.producer = Producer(
            {
                "bootstrap.servers": servers,
                "message.max.bytes": 10**7,
                "compression.type": "lz4",
                "max.in.flight": 1,
            }
        )
        self._reader = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": f"pubsub-cluster.{self.output}",
                "enable.auto.commit": False,
                "fetch.wait.max.ms": 10,
            }
        )

    def close(self):
        self._reader.close()
        self.producer.close()

    def send(self, values, partition=0, **fields):
        for value in values:
            self.producer.produce(self.input, value, partition=partition, **fields)
        assert self.producer.flush(WAIT_S_MAX) == 0

    def offsets(self):
        """The committed offset of each input partition; negative where there is none."""
        return [one.offset for one in self._reader.committed(_partitions(self.input), WAIT_S_MAX)]

    def metadata(self, partition):
        return self._reader.committed([TopicPartition(self.input, partition)], WAIT_S_MAX)[0].metadata

    def commit(self, partition, offset, metadata=""):
        offsets = [TopicPartition(self.input, partition, offset, metadata)]
        self._reader.commit(offsets=offsets, asynchronous=False)

    def bounds(self, partition):
        """The offsets that a partition of the input still has."""
        return range(*self._reader.get_watermark_offsets(TopicPartition(self.input, partition), WAIT_S_MAX))

    def committed(self):
        return sum(max(0, offset) for offset in self.offsets())

    def count(self, topic):
        return sum(self._reader.get_watermark_offsets(one, WAIT_S_MAX)[1] for one in _partitions(topic))

    def read(self, topic):
        count = self.count(topic)
        self._reader.assign(_partitions(topic))
        records = self._reader.consume(count, WAIT_S_MAX) if count else []
        self._reader.unassign()
        assert len(records) == count
        return records

    def bridge(self, client, properties=(), **options):
        properties = {"bootstrap.servers": self.servers, **dict(properties)}
        return Bridge(client, Settings((self.input,), self.output, self.rejects, properties, **options))

    @contextlib.contextmanager
    def process(self, *options, **pipes):
        """Run the command, and kill it at the end."""
        command = [sys.executable, "-m", "pubsub_cluster.cli", "bridge", "kafka", "--brokers", self.servers]
        command += ["--from", self.input, "--to", self.output, *options]
        with subprocess.Popen(command, text=True, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()


def _partitions(topic):
    return [TopicPartition(topic, number, 0) for number in range(PARTITIONS)]


@contextlib.contextmanager
def running(bridge):
    """Run a bridge in a thread; yield a function that waits for a condition or raises the bridge's error."""
    with ThreadPoolExecutor(1) as thread:
        run = thread.submit(bridge.run)
        try:
            yield lambda condition: wait_until(
                lambda: run.result() if run.done() else condition(), "the bridge"
            )
        finally:
            bridge.stop()
        run.result()
