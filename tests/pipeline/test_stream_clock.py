"""A keyed stream follows the times in `order_by`, and reports the events that it leaves out as late."""

import json

import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import CallerError
from pubsub_cluster.pipeline import match_stream, stream_metrics
from tests.pipeline.keyed_site import WARM, Site

HOURLY = {"key": "room", "order_by": "time", "cooldown_s": 3_600}


def run(site, *hours_and_celsius):
    site.add(
        [{"room": 1, "time": 1_767_225_600 + 3_600 * hour, "celsius": one} for hour, one in hours_and_celsius]
    )
    (query := site.start(once=True)).awaitTermination()
    return stream_metrics(site.spark, site.checkpoint, query.lastProgress)


def test_late_events_are_counted_and_leave_a_row(spark, tmp_path):
    site = Site(spark, tmp_path, **HOURLY)
    assert run(site, (0, 9), (2, 4), (4, 9), (6, 4)).matches == 2
    counts = run(site, (1, 4), (3, 12), (7, 4))
    assert (counts.events, counts.matches, counts.rejected_rows, counts.late_events) == (3, 0, 2, 2)
    [row] = spark.read.parquet(str(tmp_path / "out")).where("outcome = 'reject'").collect()
    assert json.loads(row.reject).items() >= {"rows": 2, "first": "4", "seen": "the key 1"}.items()


def test_a_checkpoint_that_stored_no_clock_keeps_that_of_its_micro_batches(spark, tmp_path):
    site = Site(spark, tmp_path, **HOURLY, event_time=False)
    assert run(site, (0, 9), (2, 4), (4, 9)).matches == 1
    (site.checkpoint / "pubsub_cluster" / "clock.json").unlink()
    del site.options["event_time"]
    assert run(site, (6, 4), (8, 9)).matches == 0
    assert json.loads((site.checkpoint / "pubsub_cluster" / "clock.json").read_text())["event_time"] is False


def test_a_watermark_is_refused(spark, tmp_path):
    events = spark.readStream.format("rate").load().selectExpr("timestamp time", "1 room", "value celsius")
    with pytest.raises(CallerError, match="watermark"):
        match_stream(events.withWatermark("time", "1 day"), [WARM], tmp_path / "a", tmp_path / "b", **HOURLY)
