"""Preparing subscriptions and building layouts report the linter's findings."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster import Schema, SubscriptionWarning


def test_each_kind_is_reported_with_its_first_line(spark: Any, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    (rules := tmp_path / "rules.ndjson").write_text("a = 1\ncity = Berlin\ncity = Paris\n")
    with pytest.warns(SubscriptionWarning, match=r"rules.ndjson:2: .*Berlin.*\(2 in all\) \[bare_word\]"):
        assert prepare_subscriptions(spark, [str(rules)], Schema(), str(tmp_path / "out")).written == 3


def test_a_build_reports_each_kind_with_its_first_id(spark: Any, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.build.job import build

    rows = spark.sql("values ('a', 'k = 1'), ('c', 'city = Paris'), ('b', 'city = Berlin') as t(id, expr)")
    with pytest.warns(SubscriptionWarning, match=r"'b': .*Berlin.*\(2 in all\) \[bare_word\]"):
        assert build(rows, tmp_path / "layout").subscriptions == 3


def test_the_column_enabled_pauses_only_if_it_has_only_truth_values(spark: Any, tmp_path: Path) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    from pubsub_cluster.pipeline.build.subscription_rows import read_subscriptions
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    dated, switched, notes = str(tmp_path / "a.parquet"), str(tmp_path / "b.parquet"), list[Any]()
    for path, cells in ((dated, ["yes", None, "2024-03-01"]), (switched, [" Off", "", "Y"])):
        pq.write_table(pa.table({"id": ["a", "b", "c"], "expr": ["n = 1"] * 3, "enabled": cells}), path)
    prepare_subscriptions(spark, [dated], Schema(), str(tmp_path / "out"), on_warning=notes.append)
    assert pq.read_table(tmp_path / "out" / "subscriptions")["enabled"].to_pylist() == [True] * 3
    rows = read_subscriptions(spark, [dated, switched], on_note=notes.append).collect()
    assert [row.enabled for row in rows] == [None, None, None, False, None, True]
    assert ["pauses no rule" in str(note) for note in notes] == [True, True]


def test_an_odd_cell_resumes_no_rule(spark: Any, tmp_path: Path) -> None:
    import pyarrow as pa
    import pyarrow.parquet as pq

    from pubsub_cluster.pipeline.build.subscription_rows import read_subscriptions
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions

    paths = [str(tmp_path / name) for name in ("a.parquet", "b.parquet")]
    for path, ids, cells in zip(paths, ("abc", "d"), (["yes", "no", "tbd"], [False]), strict=True):
        pq.write_table(pa.table({"id": list(ids), "expr": ["n = 1"] * len(ids), "enabled": cells}), path)
    prepare_subscriptions(spark, paths, Schema(), str(tmp_path / "out"))
    prepared = pq.read_table(tmp_path / "out" / "subscriptions").to_pylist()
    read = [row for row in read_subscriptions(spark, paths).collect() if row.error is None]
    for rows in (prepared, read):
        assert {row["id"]: row["enabled"] for row in rows} == {"a": True, "b": False, "d": False}
