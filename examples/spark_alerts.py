"""Alarms on Spark, without a cluster: ``python examples/spark_alerts.py`` (needs the extra `spark`)."""

import json
import tempfile
from pathlib import Path

from pyspark.sql import SparkSession

from pubsub_cluster.pipeline import arriving_files, match_stream
from pubsub_cluster.pipeline.spark.session import get_session


def main(spark: SparkSession, work: Path) -> None:
    """Run a stream twice with one checkpoint, and edit its rule in between."""
    (incoming := work / "incoming").mkdir()
    events, options = arriving_files(spark, incoming, kind="ndjson", event_id="time")  # or arriving_messages
    options |= {"key": "room", "order_by": "time", "notify_cleared": True, "keep": ["celsius"], "once": True}
    for first, normal, values in ((0, 6, [9, 10, 7]), (3, 8, [11, 7, 12])):
        rule = {"id": "warm", "owner": "duty", "expr": "celsius > 8", "clear_when": f"celsius < {normal}"}
        (work / "rules.json").write_text(json.dumps(rule))
        readings = [{"room": "cellar", "time": n, "celsius": one} for n, one in enumerate(values, first)]
        (incoming / f"{first}.ndjson").write_text("\n".join(map(json.dumps, readings)))
        match_stream(
            events, work / "rules.json", work / "alerts", work / "checkpoint", **options
        ).awaitTermination()
    for row in spark.read.parquet(str(work / "alerts")).orderBy("batch_id", "sequence").collect():
        print(row.owner, row.key, row.state, row.celsius)  # matched 9, cleared 7, matched 12


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(get_session(), Path(folder))
