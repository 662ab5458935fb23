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
