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

from typing import Any

from pyspark.sql import SparkSession
from pyspark.sql.datasource import DataSource
from pyspark.sql.types import StructType

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.streaming.publishing import REFUSED, WriteOptions
from pubsub_cluster.pipeline.streaming.source_reader import NotificationReader
from pubsub_cluster.pipeline.streaming.source_writer import ClusterWriter, StreamClusterWriter
from pubsub_cluster.system.platforms import require_cluster_support

FORMAT = "pubsub_cluster"
TIMEOUT_S = 60.0
NOTIFICATION_SCHEMA = (
    "owner string, publisher string, batch_id string, event_index long, handles array<long>, "
    "ids array<string>, event string, sequence long, dropped long"
)
"""The fields of `pubsub_cluster.Notification`, with ``event`` as JSON.

A row that only reports lost notifications is null except for ``owner`` and ``dropped``.
"""
__all__ = ["FORMAT", "NOTIFICATION_SCHEMA", "TIMEOUT_S", "ClusterSource", "register"]


class ClusterSource(DataSource):
    """The ``pubsub_cluster`` data source; instantiated by Spark."""

    @classmethod
    def name(cls) -> str:
        """Return the format's name."""
        return FORMAT

    def schema(self) -> str:
        """Return the columns of notifications."""
        return NOTIFICATION_SCHEMA

    def writer(self, schema: StructType, overwrite: bool) -> ClusterWriter:
        """Return the writer of a table."""
        if overwrite:
            raise CallerError(
                "published events cannot be overwritten", seen='mode("overwrite")', limit='mode("append")'
            )
        return ClusterWriter(self._write_options(schema))

    def streamWriter(self, schema: StructType, overwrite: bool) -> StreamClusterWriter:
        """Return the writer of a stream."""
        return StreamClusterWriter(self._write_options(schema))

    def simpleStreamReader(self, schema: StructType) -> NotificationReader:
        """Return the reader of an owner's notifications."""
        owner = self.options.get("owner")
        if not owner:
            raise CallerError("the option `owner` is required", remedy='Add .option("owner", NAME).')
        return NotificationReader(owner, self._client_options())

    def _client_options(self) -> dict[str, Any]:
        timeout = self.options.get("timeout", str(TIMEOUT_S))
        try:
            timeout_s = float(timeout)
        except ValueError:
            raise CallerError("the option `timeout` must be a number of seconds", seen=timeout) from None
        # Only the name of the credentials file passes through Spark, whose plans and logs show options.
        data_dir, endpoint, credentials = map(self.options.get, ("dataDir", "endpoint", "credentials"))
        return vars(RunningCluster(data_dir, endpoint, credentials, timeout_s))

    def _write_options(self, schema: StructType) -> WriteOptions:
        names = schema.fieldNames()
        json = self.options.get("json")
        event_id = self.options.get("eventIdColumn")
        for column in (json, event_id):
            if column is not None and column not in names:
                raise CallerError("there is no such column", seen=column, limit=names)
        refused = self.options.get("refused", REFUSED[0])
        if refused not in REFUSED:
            raise CallerError("invalid value for the option `refused`", seen=refused, limit=list(REFUSED))
        send_event_id = self.options.get("sendEventId", "true").lower() != "false"
        ordered = self.options.get("ordered", "true").lower() != "false"
        write_id = self.options.get("writeId")
        return WriteOptions(self._client_options(), json, event_id, refused, send_event_id, ordered, write_id)


def register(session: SparkSession) -> None:
    """Register the ``pubsub_cluster`` format with a session."""
    require_cluster_support("the data source for Spark")
    session.dataSource.register(ClusterSource)
