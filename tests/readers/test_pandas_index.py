"""Files and Arrow tables have the named levels of a pandas index, however pandas has stored them."""

import io

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import read_events, read_subscriptions
from pubsub_cluster.readers.formats import columnar
from tests.support.batch_values import events_of


def stored(table: pa.Table, form: str) -> io.BytesIO:
    file = io.BytesIO()
    if form == "parquet":
        pq.write_table(table, file, row_group_size=2)
    else:
        with (pa.ipc.new_file if form == "file" else pa.ipc.new_stream)(file, table.schema) as writer:
            writer.write_table(table, max_chunksize=2)
    return io.BytesIO(file.getvalue())


@pytest.mark.parametrize("form", ["parquet", "file", "stream"])
@pytest.mark.parametrize(
    ("index", "sensors"),
    [
        (pd.Index([1, 2, 4], name="sensor"), [1, 2, 4]),
        (pd.RangeIndex(1, 4, name="sensor"), [1, 2, 3]),
        (pd.RangeIndex(30, 0, -10, name="sensor"), [30, 20, 10]),
        (pd.MultiIndex.from_arrays([[5, 6, 7], ["a", "b", "c"]], names=[None, "sensor"]), ["a", "b", "c"]),
        (pd.RangeIndex(3), None),
        (pd.Index([1, 2, 4]), None),
        (pd.period_range("2026-01", periods=3, freq="M"), None),
        (pd.RangeIndex(3, name="level"), None),
        (pd.Index([1, 2, 4], name="level"), None),
    ],
)
def test_only_named_levels_are_read(index, sensors, form, monkeypatch) -> None:
    monkeypatch.setattr(columnar, "TABLE_ROWS_MAX", 2)
    frame = pd.DataFrame({"level": [9, 8, 7]}, index)
    events = [{"level": 9 - at} | ({"sensor": sensors[at]} if sensors else {}) for at in range(3)]
    table = pa.Table.from_pandas(frame)
    assert list(read_events(stored(table, form))) == events
    assert events_of(table)[0] == events_of(frame)[0] == events_of(events)[0]


def test_a_range_that_no_longer_fits_the_rows_is_left_out() -> None:
    table = pa.Table.from_pandas(pd.DataFrame({"level": [9, 8, 7]}, pd.RangeIndex(3, name="sensor")))
    assert events_of(table[2:])[0] == [{"level": (7,)}]
    for form in ("parquet", "file"):
        assert list(read_events(stored(table[2:], form))) == [{"level": 7}]
    appended = read_events(stored(pa.concat_tables([table, table]), "stream"))
    assert [event.get("sensor") for event in appended] == [0, 1, 2, None, None, None]


@pytest.mark.parametrize(
    "metadata",
    [
        b"{",
        b"[]",
        b'{"index_columns": [7]}',
        b'{"index_columns": [{"name": "n", "start": 0, "stop": 1, "step": 0}]}',
        b'{"index_columns": [{"name": "n", "start": %d, "stop": %d, "step": 1}]}' % (2**63, 2**63 + 1),
    ],
)
def test_faulty_metadata_is_ignored(metadata: bytes) -> None:
    table = pa.table({"level": [9]}, metadata={"pandas": metadata})
    assert list(read_events(stored(table, "parquet"))) == [{"level": 9}]


def test_a_table_of_rules_keeps_its_ids() -> None:
    def rules(frame: pd.DataFrame) -> list[dict[str, object]]:
        return list(read_subscriptions(io.BytesIO(frame.to_parquet())))

    frame = pd.DataFrame({"expr": "a > 1"}, pd.RangeIndex(10, 40, 10, name="id"))
    assert rules(frame) == rules(frame.reset_index())
    assert [str(rule["id"]) for rule in rules(frame)] == ["10", "20", "30"]
