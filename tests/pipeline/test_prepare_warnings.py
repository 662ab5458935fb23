"""Preparing subscriptions and building layouts report the linter's findings."""

from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster import CallerError, Schema, SubscriptionWarning


def test_each_kind_is_reported_with_its_first_line(spark: Any, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    (rules := tmp_path / "rules.ndjson").write_text("a = 1\nlow > 2 AND low < 1\nb > 2 AND b < 1\n")
    with pytest.warns(SubscriptionWarning, match=r"rules.ndjson:2: .*low.*\(2 in all\) \[contradiction\]"):
        assert prepare_subscriptions(spark, [str(rules)], Schema(), str(tmp_path / "out")).written == 3


def test_a_build_reports_each_kind_with_its_first_id(spark: Any, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.building.job import build

    rows = spark.sql(
        "values ('a', 'k = 1'), ('c', 'c > 2 AND c < 1'), ('b', 'low > 2 AND low < 1') as t(id, expr)"
    )
    with pytest.warns(SubscriptionWarning, match=r"'b': .*low.*\(2 in all\) \[contradiction\]"):
        assert build(rows, tmp_path / "layout").subscriptions == 3


def test_a_mistyped_rule_is_refused_and_a_confirmed_one_is_built(spark: Any, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.building.job import build
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    (rules := tmp_path / "rules.ndjson").write_text("city = Berlin\nprice > STRING '100'\n`$.a` = 1\n")
    assert prepare_subscriptions(spark, [str(rules)], Schema(), str(tmp_path / "out")).written == 2
    prepared = spark.read.parquet(str(tmp_path / "out" / "subscriptions"))
    assert build(prepared, tmp_path / "layout", strict=True).subscriptions == 2
    rows = spark.sql("values ('a', 'k = 1'), ('b', 'city = Berlin') as t(id, expr)")
    with pytest.raises(CallerError, match="Berlin"):
        build(rows, tmp_path / "layout", strict=True)
    assert (
        build(rows.selectExpr("*", "ascii(id) as handle"), tmp_path / "layout", strict=True).subscriptions
        == 2
    )


def test_the_column_enabled_is_read_alike_from_files_and_frames(spark: Any, tmp_path: Path) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions
    from pubsub_cluster.pipeline.reading.frames import read_subscriptions
    from pubsub_cluster.pipeline.reading.tables import standard_rows

    path = str(tmp_path / "a.parquet")
    cells = ["yes", None, "", "Y", "t", "on", " Off", "N", "f", "2024-03-01"]
    meant = dict(zip("abcdefghi", [True] * 6 + [False] * 3, strict=True))  # the last row is refused
    pq.write_table(pa.table({"id": list("abcdefghij"), "expr": ["n = 1"] * 10, "enabled": cells}), path)
    prepare_subscriptions(spark, [path], Schema(), str(tmp_path / "out"))
    prepared = pq.read_table(tmp_path / "out" / "subscriptions").to_pylist()
    assert {row["id"]: row["enabled"] for row in prepared} == meant
    for frame in read_subscriptions(spark, [path]), spark.read.parquet(path):
        rows = standard_rows(frame).collect()
        assert {row.id: row.enabled is not False for row in rows if row.error is None} == meant
    dated = spark.sql("values ('a', 'n = 1', timestamp'2024-03-01') as t(id, expr, enabled)")
    assert standard_rows(dated).first().error
    decimal = spark.sql("values ('a', 'n = 1', cast(0 as decimal(38, 10))) as t(id, expr, enabled)")
    assert standard_rows(decimal).select("enabled", "error").first() == (False, None)


def test_an_odd_cell_resumes_no_rule(spark: Any, tmp_path: Path) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions
    from pubsub_cluster.pipeline.reading.frames import read_subscriptions

    paths = [str(tmp_path / name) for name in ("a.parquet", "b.parquet")]
    for path, ids, cells in zip(paths, ("abc", "d"), (["yes", "no", "tbd"], [False]), strict=True):
        pq.write_table(pa.table({"id": list(ids), "expr": ["n = 1"] * len(ids), "enabled": cells}), path)
    prepare_subscriptions(spark, paths, Schema(), str(tmp_path / "out"))
    prepared = pq.read_table(tmp_path / "out" / "subscriptions").to_pylist()
    read = [row for row in read_subscriptions(spark, paths).collect() if row.error is None]
    for rows in (prepared, read):
        assert {row["id"]: row["enabled"] for row in rows} == {"a": True, "b": False, "d": False}
