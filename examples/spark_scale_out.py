"""Spark matches a whole stream against a cluster's rules, and the cluster delivers what matched.

    python examples/spark_scale_out.py      # needs the extra `spark`

The stream is a folder of files here. With Kafka and a cluster on another host, the same job is:

    pubsub-cluster pipeline stream kafka://broker:9092/listings --event-id '' --checkpoint checkpoint \\
        --cluster --endpoint tcp://alerts.internal:7000 --credentials spark.json
"""

import json
import tempfile
from pathlib import Path
from typing import Any

from pyspark.sql import SparkSession

from pubsub_cluster import Client, Cluster
from pubsub_cluster.pipeline import RunningCluster, arriving_files, match_stream
from pubsub_cluster.pipeline.spark.session import get_session


def add_listings(folder: Path, first: int) -> None:
    """Add a file of 1,000 listings. It is renamed into the folder, so that Spark sees it whole."""
    listings = [
        {"event_id": n, "title": f"Bike {n}", "price": n % 1_000} for n in range(first, first + 1_000)
    ]
    draft = folder.parent / "draft"
    draft.write_text("\n".join(map(json.dumps, listings)))
    draft.rename(folder / f"{first}.ndjson")


def deliver(client: Client) -> None:
    """Drain the queue, as a mailer or a webhook would."""

    def tell(owner: str, items: list[Any]) -> None:
        for item in items:
            print(f"{owner} hears of {item.event['title']}")

    client.queue_consume("mail", tell, wait_s=1)


def main(spark: SparkSession, work: Path) -> None:
    """Start a cluster and a stream, and add a rule while the stream runs."""
    (incoming := work / "incoming").mkdir()
    with Cluster() as cluster, cluster.client() as client:
        client.queue_put("mail")
        client.subscribe("price < 2", owner="ann")

        service = RunningCluster(cluster.data_dir)  # both the source of the rules and the output
        events, options = arriving_files(spark, incoming, kind="ndjson")
        query = match_stream(events, service, service, work / "checkpoint", **options)
        try:
            add_listings(incoming, 0)
            query.processAllAvailable()
            deliver(client)

            client.subscribe("price = 999", owner="bob")  # applies from the next micro-batch
            add_listings(incoming, 1_000)
            query.processAllAvailable()
            deliver(client)
        finally:
            query.stop()
        print(f"The cluster saw {client.status()['counters']['events_matched']} of 2,000 events.")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(get_session(), Path(folder))
