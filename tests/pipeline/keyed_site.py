"""The folders of one stream from files to Parquet."""

import json

import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.pipeline import arriving_files, match_stream

WARM = {"id": "warm", "owner": "duty", "expr": "celsius > 8", "clear_when": "celsius < 6"}
KEYED = {"key": "room", "order_by": "event_id", "notify_cleared": True}


class Site:
    def __init__(self, spark, folder, rules=(WARM,), **options):
        self.spark, self.folder, self.options, self.count = spark, folder, options, 0
        self.rules, self.checkpoint = folder / "rules.ndjson", folder / "checkpoint"
        (folder / "in").mkdir(parents=True)
        self.rules.write_text("\n".join(map(json.dumps, rules)))

    def add(self, events):
        events = [one | {"event_id": n} for n, one in enumerate(events, self.count)]
        self.count += len(events)
        pq.write_table(pa.Table.from_pylist(events), draft := self.folder / "draft")
        draft.rename(self.folder / "in" / f"{self.count}.parquet")
        return events

    def start(self, **options):
        events, own = arriving_files(self.spark, self.folder / "in")
        return match_stream(
            events, self.rules, self.folder / "out", self.checkpoint, **own | self.options | options
        )

    def rows(self, *columns):
        files = self.folder.glob("out/*/outcome=match/*.parquet")
        return [row for file in files for row in pq.ParquetFile(file).read(columns or None).to_pylist()]

    def told(self, **rooms):
        """Run a micro-batch, and return its alerts; a minus marks a clearing."""
        first = self.add([{"room": room, "celsius": one} for room, one in rooms.items()])[0]["event_id"]
        self.start(once=True).awaitTermination()
        rows = [row for row in self.rows() if row["event_id"] is not None and row["event_id"] >= first]
        return sorted("-" * (row.get("state") == "cleared") + row.get("key", "") for row in rows)
