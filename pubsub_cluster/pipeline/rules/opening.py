"""Turns any source of rules into a layout generation for one job.

Workers match only against layouts. A layout folder is used as it is, and other rules are built into a
temporary folder on the driver. A DataFrame may run at any later time, so that folder stays until the process
ends.
"""

import atexit
import functools
import os
import tempfile
import threading
import uuid
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pyspark import TaskContext
from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.base.user_warnings import PubSubWarning, SubscriptionWarning, warn
from pubsub_cluster.pipeline.building.job import build_on_driver
from pubsub_cluster.pipeline.reading.files import RuleFiles
from pubsub_cluster.pipeline.reading.rows import Rules
from pubsub_cluster.pipeline.reading.sources import (
    RuleSource,
    RuleTable,
    is_layout,
    read_rules,
    source_of,
    table_of,
    version_of,
)
from pubsub_cluster.pipeline.reading.tables import lookalike_notes, missing_columns, with_standard_names
from pubsub_cluster.pipeline.storage.cache import HOLD_FILE
from pubsub_cluster.pipeline.storage.layouts import open_layout
from pubsub_cluster.storage.layout_folder import LayoutGeneration

PRIVATE_FACT = "is_private"
_built: dict[str, LayoutGeneration] = {}
_lock = threading.Lock()


def open_rules(rules: RuleSource, spark: SparkSession | None, warns: bool = True) -> LayoutGeneration:
    """Return the active generation of a layout folder, or build one from other rules as they are now.

    The driver builds it in a temporary folder. A DataFrame may run at any time, so the folder stays until the
    process ends; equal rules share one. Invalid rules are among its `problems.refused_rows`.

    Raises
    ------
    StoreError, ClusterError
        The source is missing, damaged or cannot be reached.
    """
    if isinstance(rules, str | Path | LayoutGeneration) and is_layout(rules, spark):
        return open_layout(rules, spark)
    found = read_rules(source_of(rules), spark)
    for text in found.notes:
        warn(text, PubSubWarning)
    content = version_of(found, spark)
    with _lock:
        if content not in _built or not all(map(Path.exists, _built[content].paths)):
            _built[content], findings = build_private(found, {PRIVATE_FACT: True})
            has_warned = isinstance(rules, list | tuple | Mapping)  # their engine has
            for text in findings if warns and not has_warned else ():
                warn(text, SubscriptionWarning)
        return _built[content]


def build_private(
    rules: Rules, facts: dict[str, Any], is_delta: bool = False
) -> tuple[LayoutGeneration, list[str]]:
    """Do `build_on_driver` in a temporary folder that stays until the process ends."""
    root = private_folder()
    made, findings = build_on_driver(rules, root, facts, is_delta)
    (root / HOLD_FILE).touch()
    # A generation with an origin is a private copy, which `select_parts` sends to the executors.
    return made._replace(origin=str(made.folder)), findings


def private_folder() -> Path:
    """Return a new path in this process's temporary folder. Its name is a key in the executors' caches."""
    return Path(_scratch().name, uuid.uuid4().hex)


@functools.cache
def _scratch() -> tempfile.TemporaryDirectory[str]:
    # A worker ends without its exit handlers, but Spark removes its local folders.
    parent = TaskContext.get() and os.environ.get("SPARK_LOCAL_DIRS", "").partition(",")[0]
    folder = tempfile.TemporaryDirectory(prefix="pubsub-cluster-rules-", dir=parent or None)
    atexit.register(folder.cleanup)
    return folder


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
        if isinstance(rules, DataFrame):
            return with_standard_names(rules).columns
        if isinstance(rules, str | Path) and not is_layout(rules, spark):
            rules = RuleFiles(rules)
        if isinstance(rules, RuleFiles | RuleTable) and (table := table_of(rules, spark)) is not None:
            return table.columns
    return None
