"""The folder of a Delta, Hudi or Iceberg table also holds deleted rows, so it is not read as plain files."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import read_events, read_subscriptions
from pubsub_cluster.base.errors import PubSubError


@pytest.mark.parametrize("read", [read_events, read_subscriptions])
@pytest.mark.parametrize("given", ["lake", "lake/orders"])
@pytest.mark.parametrize(
    ("log", "name"),
    [("_delta_log/0.json", "Delta"), (".hoodie/0.commit", "Hudi"), ("metadata/v1.metadata.json", "Iceberg")],
)
def test_a_table_is_refused_by_name(tmp_path, read, given, log, name):
    table = tmp_path / "lake/orders"
    (table / log).parent.mkdir(parents=True)
    (table / log).write_text('{"remove": {"path": "old.parquet"}}\n')
    pq.write_table(pa.table({"expr": ["price > 1"]}), table / "old.parquet")
    with pytest.raises(PubSubError, match=f"{name} table"):
        list(read(tmp_path / given))
    assert len(list(read(table / "old.parquet"))) == 1
