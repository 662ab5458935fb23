"""Spark's jobs give the verdicts of the other entrances. Their row functions run here without Spark."""

import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import CallerError
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.pipeline.building.fragments import FragmentWriter
from pubsub_cluster.pipeline.io.positions import FILE, ROW
from pubsub_cluster.pipeline.keyed.settings import backtest_settings, keyed_settings
from pubsub_cluster.pipeline.prepare.subscriptions import SubscriptionPreparer
from pubsub_cluster.pipeline.reading.rows import COLUMNS, row_of_line
from tests.support.subscription_items import INVALID, STORED, VALID

ITEMS = VALID | INVALID
LINES = [json.dumps(item).encode() for item in ITEMS.values()]


def fields_of(row):
    fields = {name: row[name] for name in ("valid_from", "valid_until", "enabled")}
    fields |= {name: json.loads(row[name] or "null") for name in ("clear_when", "queue")}
    return fields | {"owner": row["owner"] or "default", "metadata": json.loads(row["metadata"] or "null")}


def test_prepare():
    batch = pa.RecordBatch.from_pydict({"line": LINES, FILE: ["f"] * len(LINES), ROW: range(len(LINES))})
    rows = dict(zip(ITEMS, SubscriptionPreparer(EMPTY_SCHEMA).lines(batch).to_pylist(), strict=True))
    assert {name for name, row in rows.items() if row["error"]} == INVALID.keys()
    for name, stored in STORED.items():
        assert fields_of(rows[name]) | {"id": rows[name]["id"], "expr": stored["expr"]} == stored | {
            "id": name
        }
        if "filter" in name:
            assert json.loads(rows[name]["expr"]) == stored["expr"]


def test_prepare_takes_integer_ids_and_owners_from_a_table():
    batch = pa.RecordBatch.from_pydict({"id": [7], "owner": [8], "expr": ["x = 1"], FILE: ["f"], ROW: [1]})
    [row] = SubscriptionPreparer(EMPTY_SCHEMA).rows(batch).to_pylist()
    assert (row["id"], row["owner"], row["error"]) == ("7", "8", None)


def test_build(tmp_path):
    rows = [row_of_line(line, name) for name, line in zip(ITEMS, LINES, strict=True)]
    for row in rows[: len(VALID)]:
        assert fields_of(row) | {"expr": json.loads(row["expr"])} == STORED[row["id"]]
    writer = FragmentWriter(tmp_path, EMPTY_SCHEMA)
    written = [*writer.add(pa.RecordBatch.from_pylist(rows, pa.schema(COLUMNS))), *writer.finish()]
    assert [(one.kind, one.rows) for one in written] == [("fragment", len(VALID)), ("refused", len(INVALID))]
    assert set(pq.read_table(tmp_path / written[1].file)["file"].to_pylist()) == INVALID.keys()


def test_prepare_takes_queues_as_text_or_as_a_list():
    for cell in "b, a", '["a", "b"]', ["a", "b"]:
        batch = pa.RecordBatch.from_pydict({"expr": ["x = 1"], "queue": [cell], FILE: ["f"], ROW: [1]})
        assert SubscriptionPreparer(EMPTY_SCHEMA).rows(batch)["queue"].to_pylist() == ['["a","b"]']


@pytest.mark.parametrize("read", [keyed_settings, backtest_settings])
@pytest.mark.parametrize(("name", "value"), [("notify_new", True), ("watch", "price")])
def test_settings_that_need_a_cluster_are_refused(read, name, value):
    assert read(key="id", order_by="v", notify_new=None, watch=())
    with pytest.raises(CallerError, match=f"Spark does not support `{name}`"):
        read(key="id", order_by="v", **{name: value})
