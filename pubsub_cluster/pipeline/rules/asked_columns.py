"""Checks, before a job starts, that a table of rules has what the result is to name the rules by."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.reading.columns import lookalike_notes, missing_columns, with_standard_names
from pubsub_cluster.pipeline.reading.files import RuleFiles
from pubsub_cluster.pipeline.reading.sources import RuleSource, RuleTable, is_frame, is_layout, table_of


def check_rule_columns(rules: RuleSource, spark: SparkSession, ids: bool | None, owners: bool) -> None:
    """Raise `CallerError` if the rules are a table that lacks the `ids` or `owners` that were asked for.

    `ids` is None if the result has them without being asked, as that of a stream does.
    """
    if (columns := _columns(rules, spark)) is None or "expr" not in columns:
        return
    asked = [name for name, is_asked in (("id", ids), ("owner", owners)) if is_asked]
    if missing := [name for name in asked if name not in columns]:
        options = " and ".join(f"`{name}s` (--{name}s)" for name in missing)
        raise missing_columns(missing, columns, f" Or do without {options}.")
    notes = list(lookalike_notes(columns))
    if ids is None and "id" not in columns:
        notes.append("The table of rules has no column `id`, so the result's ids are digests of its rows.")
    if ids is False and not owners and "id" in columns and "handle" not in columns:
        notes.append("The result's `handle` is not the rules' `id`. To join them, pass `ids=True` (--ids).")
    for text in notes:
        warn(text, PubSubWarning, may_raise=False)


def _columns(rules: RuleSource, spark: SparkSession) -> list[str] | None:
    with suppress(Exception):  # reading the rules reports it
        if is_frame(rules):
            return with_standard_names(rules).columns
        if isinstance(rules, str | Path) and not is_layout(rules, spark):
            rules = RuleFiles(rules)
        if isinstance(rules, RuleFiles | RuleTable) and (table := table_of(rules, spark)) is not None:
            return table.columns
    return None
