"""The Kafka bridge beside a plain consume-and-produce loop, on NESTED events.

    python -m tests.external.kafka_broker python -m benchmarks.serving.kafka_bridge

Both use the same client properties and batches of 1,000. The clock runs from the end of the first batch
until everything is acknowledged and committed. The topics are not deleted, so use a disposable broker.
"""

import contextlib
import itertools
import statistics
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random

import orjson
from confluent_kafka import Consumer, Producer

from benchmarks.workloads.conditions import expression
from benchmarks.workloads.nested import nested
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.gateway.kafka.bridge import POLL_S, Bridge
from pubsub_cluster.gateway.kafka.settings import Settings
from pubsub_cluster.papers.bench.cluster_level import index_for_timing
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)

RULES, DISTINCT_EVENTS, RECORDS = 100_000, 4_000, 100_000


def plain_rate(settings: Settings) -> float:
    """Copy the input to the output; return records per second."""
    producer = Producer({**settings.client_properties("producer"), "queue.buffering.max.kbytes": 1 << 20})
    with contextlib.closing(Consumer({**settings.client_properties("consumer")})) as consumer:
        consumer.subscribe(list(settings.inputs))
        count = first_count = 0
        while count < RECORDS:
            records = consumer.consume(settings.batch_records, POLL_S)
            for record in records:
                producer.produce(settings.output, record.value(), record.key())
            producer.poll(0)
            count += len(records)
            if not first_count:
                first_count, watch = count, Stopwatch()
        producer.flush()
        consumer.store_offsets(message=records[-1])
    return (RECORDS - first_count) / watch.wall_s()


def bridge_rate(client: Client, settings: Settings, match_count: int) -> float:
    """Run a bridge over the input and check its number of matches; return records per second."""
    bridge, first_count = Bridge(client, settings), 0
    with ThreadPoolExecutor(1) as thread:
        run = thread.submit(bridge.run)
        try:
            while (count := bridge.totals.record_count) < RECORDS and not run.done():
                if not first_count:
                    first_count, watch = count, Stopwatch()
                time.sleep(0.01)
        finally:
            bridge.stop()
        run.result()
    assert bridge.totals.match_count == match_count, bridge.totals
    return (RECORDS - first_count) / watch.wall_s()


@benchmark("kafka_bridge", option("brokers"), rounds=5)
def main(options: Options) -> Iterator[Results]:
    """Alternate the plain loop with the bridge."""
    draw, topic = nested(Random(1), RULES), uuid.uuid4().hex
    events = [orjson.dumps(draw.event(at)) for at in range(DISTINCT_EVENTS)]
    counts = list(map(len, map(Oracle(draw.rules).match, events)))
    match_count = sum(counts) * RECORDS // DISTINCT_EVENTS
    producer = Producer({"bootstrap.servers": options.brokers})
    for event in itertools.islice(itertools.cycle(events), RECORDS):
        producer.produce(topic, event)
    producer.flush()

    def settings() -> Settings:
        properties = {
            "bootstrap.servers": options.brokers,
            "consumer.group.id": uuid.uuid4().hex,
            "consumer.fetch.wait.max.ms": "10",  # no idle wait at the end of the topic
        }
        return Settings((topic,), f"{topic}.out", f"{topic}.rejects", properties)

    with Cluster() as cluster, cluster.client(timeout_s=120) as client:
        client.subscribe_many(
            {"id": str(at), "expr": expression(rule).decode()} for at, rule in enumerate(draw.rules)
        )
        bridge_rate(client, settings(), match_count)  # warms the broker and gives the tuner its sample
        index_for_timing(client)
        contenders = {
            "plain loop": lambda: plain_rate(settings()),
            "bridge": lambda: bridge_rate(client, settings(), match_count),
        }
        rates = alternate(contenders, options.rounds)
    results = Results("NESTED", RULES)
    results.add("events that match", "%", 100 * statistics.mean(map(bool, counts)))
    for name, values in rates.items():
        results.add(name, "records/s", *values)
    results.add_ratio("bridge / plain loop", rates["bridge"], rates["plain loop"], "%")
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
