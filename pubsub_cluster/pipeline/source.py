"""The Spark data source ``pubsub_cluster``: a running cluster as a sink and a source.

For example::

    register(spark)
    events.write.format("pubsub_cluster").option("dataDir", "/srv/cluster").mode("append").save()
    notifications = spark.readStream.format("pubsub_cluster").option("owner", "ann").load()

Both directions take ``dataDir`` or ``endpoint`` (default: as for `Client`, on the driver), and ``timeout`` in
seconds (`TIMEOUT_S`). Executors on other hosts need an endpoint they can reach. ``credentials`` names a
file with the output of ``account add --json``; writing reads it on each executor, and reading on the driver.

Writing publishes each row as an event, from its columns or from the column named by ``json``, and notifies
matching owners. ``eventIdColumn`` identifies refused events in errors; it is also sent as an attribute unless
``sendEventId`` is ``false``, which a closed schema may need. ``refused`` is ``raise`` or ``ignore``.
``ordered=false`` keeps several batches of a task in flight, at the risk of their order. ``writeId`` names a
write inside ``foreachBatch``, so that its replay is recognised whatever else the driver runs. See
`pipeline.streaming.publishing` for the guarantees on task retries.

Reading yields an owner's live notifications (`NOTIFICATION_SCHEMA`). See `pipeline.streaming.source_reader`
for how losses are reported.
"""

from __future__ import annotations

from pyspark.sql import SparkSession

from pubsub_cluster.pipeline.streaming.data_source import (
    FORMAT,
    NOTIFICATION_SCHEMA,
    TIMEOUT_S,
    ClusterSource,
)
from pubsub_cluster.system.platforms import require_cluster_support

__all__ = ["FORMAT", "NOTIFICATION_SCHEMA", "TIMEOUT_S", "ClusterSource", "register"]


def register(session: SparkSession) -> None:
    """Register the ``pubsub_cluster`` format with a session."""
    require_cluster_support("the data source for Spark")
    session.dataSource.register(ClusterSource)
