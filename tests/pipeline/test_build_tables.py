"""`build` reads the column types of ordinary rule tables, and a failed build changes nothing."""

import json

import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster import CallerError, SubscriptionWarning
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.storage.layout_folder import open_folder
from tests.support.build_inputs import changes_in, subscriptions
from tests.support.subscription_items import YEAR_2099_US

BOUNDS = {
    "timestamp": "timestamp'2099-01-01 01:00:00+01:00'",
    "local timestamp": "timestamp_ntz'2099-01-01 00:00:00'",
    "date": "date'2099-01-01'",
    "text": "'2099-01-01T00:00:00Z'",
    "double": f"double({YEAR_2099_US})",
    "long": f"{YEAR_2099_US}L",
}
METADATA = ("named_struct('a', 1)", "map('a', 1)", """'{"a": 1}'""")


@pytest.fixture
def far_from_utc(spark):
    before = spark.conf.get("spark.sql.session.timeZone")
    spark.conf.set("spark.sql.session.timeZone", "Asia/Tokyo")
    yield
    spark.conf.set("spark.sql.session.timeZone", before)


def prepared_rows(spark, paths, output):
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    made = prepare_subscriptions(spark, list(map(str, paths)), EMPTY_SCHEMA, str(output))
    return pq.read_table(made.subscriptions).sort_by("id").to_pylist()


def test_build_and_prepare_read_each_column_type_alike(spark, tmp_path, far_from_utc):
    from pubsub_cluster.pipeline.building.job import build
    from pubsub_cluster.pipeline.reading.frames import read_subscriptions

    expected = {name: (None, YEAR_2099_US, {"a": 1}) for name in BOUNDS}
    for number, (name, bound) in enumerate(BOUNDS.items()):
        absent = {"double": "double('NaN')", "text": "''"}.get(name, f"if(false, {bound}, null)")
        table = spark.sql(
            f"SELECT '{name}' id, 'x = 1' expr, {absent} valid_from, {bound} valid_until, "
            f"{METADATA[number % 3]} metadata"
        )
        table.write.parquet(str(tmp_path / name))
    assert expected == {
        row["id"]: (row["valid_from"], row["valid_until"], json.loads(row["metadata"]))
        for row in prepared_rows(spark, [tmp_path / name for name in BOUNDS], tmp_path / "prepared")
    }
    made = build(read_subscriptions(spark, [str(tmp_path / name) for name in BOUNDS]), tmp_path / "layout")
    assert expected == {
        one.subscription_id: (one.valid_from, one.valid_until, json.loads(one.metadata))
        for one in changes_in(made)
    }


def test_clear_when_is_read_in_the_dialect_of_its_row(spark, tmp_path):
    from pubsub_cluster.pipeline.building.job import build
    from pubsub_cluster.storage.layout_folder import map_changes

    table = spark.sql(
        "SELECT *, 'x = 1' expr FROM VALUES ('a', null, 'x < 1'), "
        "('b', 'sql', 'x < 1'), ('c', 'sql', null), ('d', 'sql', ' '), ('e', null, '') "
        "t(id, dialect, clear_when)"
    )
    expected = {"a": b'"x < 1"', "b": b'{"dialect":"sql","filter":"x < 1"}'}
    cells = [*expected.values(), None, None, None]
    table.write.parquet(str(tmp_path / "table"))
    prepared = prepared_rows(spark, [tmp_path / "table"], tmp_path / "prepared")
    assert [row["id"] for row in prepared] == list("abcde")
    assert [row["clear_when"] and row["clear_when"].encode() for row in prepared] == cells
    made = build(table, tmp_path / "layout")
    assert [one.clear_when for one in changes_in(made)] == cells
    stored = [map_changes(made.folder / one.file).details.clear_when for one in made.changes]
    assert {name: text for one in stored for name, text in one.items()} == expected


@pytest.mark.parametrize(("cell", "empty"), [("'b, a'", "''"), ("array('b', 'a')", "array()")])
def test_queue_is_carried_into_the_layout(spark, tmp_path, cell, empty):
    from pubsub_cluster.pipeline.building.job import build
    from pubsub_cluster.storage.layout_folder import map_changes

    table = spark.sql(
        f"SELECT *, 'x = 1' expr FROM VALUES ('a', {cell}), ('b', {empty}), ('c', null) t(id, queue)"
    )
    made = build(table, tmp_path / "layout")
    assert [one.queue for one in changes_in(made)] == [("a", "b"), (), ()]
    stored = [map_changes(made.folder / one.file).details.queues for one in made.changes]
    assert {name: queues for one in stored for name, queues in one.items()} == {"a": ("a", "b")}


def test_a_row_without_an_id_keeps_the_id_of_the_releases(spark):
    from pubsub_cluster.pipeline.reading.sources import _frame_rules

    assert _frame_rules(spark.sql("SELECT 'x = 1' expr")).rows[0]["id"] == "dac3f625fe8bf1da110d6988"


def test_refusals_never_replace_the_active_generation_by_an_empty_one(spark, tmp_path):
    from pubsub_cluster.pipeline.building.job import build

    layout = tmp_path / "layout"
    rules = spark.createDataFrame(
        [("a", "x = 1", "2099-01-01"), ("b", "x = 1", "soon")], "id string, expr string, valid_until string"
    )
    with pytest.warns(SubscriptionWarning, match="1 of the rows were refused"):
        active = build(rules, layout)
    assert [(one.subscription_id, one.valid_until) for one in changes_in(active)] == [("a", YEAR_2099_US)]
    files = sorted(layout.rglob("*"))
    with pytest.raises(CallerError, match=r"1 of 1 .* valid_until is not a timestamp") as raised:
        build(rules.where("id = 'b'"), layout)
    assert (raised.value.seen, sum(raised.value.fields["refused"].values())) == ("b", 1)
    (tmp_path / "rules.txt").write_text("x = 1\nx =\n")
    arguments = ["build", str(tmp_path / "rules.txt"), "--output", str(layout), "--strict"]
    assert "1 of 2 subscriptions are refused" in str(CliRunner().invoke(pipeline, arguments).exception)
    assert (open_folder(layout), sorted(layout.rglob("*"))) == (active, files)
    assert build(rules.limit(0), layout, strict=True).subscriptions == 0


def test_the_number_of_tasks_follows_the_size_of_the_rules(spark, tmp_path):
    from pubsub_cluster.pipeline.building.job import build

    rules, before = subscriptions(spark, list(range(300))), spark.conf.get("spark.sql.shuffle.partitions")
    spark.conf.set("spark.sql.shuffle.partitions", "200")
    try:
        small = build(rules, tmp_path / "small")
        split = build(rules, tmp_path / "split", part_bytes=100_000)
    finally:
        spark.conf.set("spark.sql.shuffle.partitions", before)
    assert (len(small.changes), len(split.changes)) == (1, 4)
    assert changes_in(small) == changes_in(split)


def test_a_single_fragment_gives_the_catalogue_that_a_merge_would():
    import numpy as np

    from pubsub_cluster.language.subscription import ExpressionReader
    from pubsub_cluster.pipeline.building.parts import merge
    from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRows
    from pubsub_cluster.shm.catalogue.packed import pack_catalogue, packed_ids

    forms = list(map(ExpressionReader().form_of, (b'"a = 1 AND b IN (1, 2)"', b'"a * b > 2"', b'"a = 1"')))
    writer = CatalogueWriter.in_memory(64)
    empty = pack_catalogue(CatalogueReader.of(writer).columns, writer.counts(), 0)
    writer.append_rows(NewRows(range(3), "xyz", ["ann", "bob", "ann"], forms, [None, 5, None], [None] * 3))
    packed = pack_catalogue(CatalogueReader.of(writer).columns, writer.counts(), 0)
    for given, ids in ([1, 2, 7], "xyz"), ([7, 1, 2], "yzx"):
        handles = np.array(given, np.uint64)
        alone, merged = merge([(packed, handles)]), merge([(packed, handles), (empty, None)])
        assert (alone.counts, packed_ids(alone)) == (merged.counts, list(ids))
        assert alone.columns.keys() == merged.columns.keys()
        assert all(np.array_equal(column, merged.columns[name]) for name, column in alone.columns.items())
