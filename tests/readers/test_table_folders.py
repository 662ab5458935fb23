"""The folder of a Delta, Hudi or Iceberg table also holds deleted rows, so it is not read as plain files."""

import shutil

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import read_events, read_subscriptions
from pubsub_cluster.base.errors import PubSubError
from tests.readers.reading import Read, tarred, zipped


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
    for form in ("zip", "gztar"):
        with pytest.raises(PubSubError, match=f"{name} table"):
            next(iter(read(shutil.make_archive(tmp_path / "packed", form, tmp_path / given))))
    assert len(list(read(table / "old.parquet"))) == 1


@pytest.mark.parametrize("pack", [zipped, tarred])
def test_a_packed_table_gives_no_row_from_before_its_log(pack):
    pq.write_table(pa.table({"a": [1]}), file := pa.BufferOutputStream())
    rows, log = {"t/0.parquet": file.getvalue().to_pybytes()}, {"t/_delta_log/0.json": b'{"add": {}}'}
    for members in (rows | log, log | rows, log):
        for data in (pack(members), zipped({"inner": pack(members)})):
            read = Read(data)
            assert not read.events and read.errors.count("Delta table") == 1
    assert Read(pack(rows | {"t/metadata/notes.json": b'{"a": 2}'})).events == [{"a": 1}, {"a": 2}]
