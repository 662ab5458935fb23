"""Keeps the rules of a stream up to date.

Rules that are not a layout already are built into a layout folder inside the checkpoint. Each generation
records the version of the source that it was built from. So a replay finds the rules of its first attempt,
and a restart needs no rebuild, whatever has happened to the source.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from pyspark.sql import SparkSession

from pubsub_cluster.base.errors import ClusterError, PubSubError, StoreError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.build.job import build_on_driver
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.rule_files import RuleFiles, Rules
from pubsub_cluster.pipeline.rules.sources import (
    Followed,
    RuleSource,
    RuleTable,
    is_layout,
    read_rules,
    source_of,
    version_of,
)
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.failures import root_cause
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.files import Location, highest_number, locate, locate_table, remove
from pubsub_cluster.pipeline.storage.layouts import open_generation
from pubsub_cluster.pipeline.streaming.records import (
    RECORDS_DIR,
    BatchRecord,
    batch_path,
    begin_batch,
    read_batch,
)
from pubsub_cluster.shm.files.layout_folder import CURRENT_FILE, LayoutGeneration

VERSION_FACT = "source_version"
READING = 2
"""Raise it when an unchanged source comes to mean other rules, so that resumed streams build them again."""
log = logging.getLogger("pubsub_cluster.pipeline")


@dataclass(frozen=True)
class FollowedLayout:
    """A layout folder that something else builds: its active generation, or always the one of `number`."""

    folder: str
    number: int | None = None

    def start(self, spark: SparkSession, checkpoint: Location) -> LayoutGeneration | None:
        """Return the rules that the stream starts with."""
        return open_generation(locate(self.folder, spark), self.number)

    def begin(
        self, spark: SparkSession, checkpoint: Location, batch_id: int, at_us: int
    ) -> tuple[BatchRecord, LayoutGeneration, tuple[str, ...]]:
        """Return a micro-batch's record and rules, and notes about the rules."""
        return *begin_batch(checkpoint, batch_id, locate(self.folder, spark), at_us, self.number), ()


@dataclass(frozen=True)
class FollowedSource:
    """Rules that the stream builds itself. The methods are those of `FollowedLayout`.

    Attributes
    ----------
    source : Followed
    must_be_current : bool
        A micro-batch fails instead of using the last rules. When the rules only filter what a cluster gets,
        old ones would withhold events from rules that the cluster has acknowledged.
    view_session : SparkSession, optional
        The session of a temporary view. That of a micro-batch has only a copy, from the stream's start.
    """

    source: Followed
    must_be_current: bool = False
    view_session: SparkSession | None = None

    def start(self, spark: SparkSession, checkpoint: Location) -> LayoutGeneration | None:
        """Return the rules that the stream starts with; None if only a Connect server can build them."""
        root = _layout_in(checkpoint)
        if is_connect(spark):  # the checkpoint and the source may be visible to the server alone
            return None
        # Builds during repeated restarts must not prune the generation that a replay needs.
        begun, done = (highest_number(checkpoint / name, r"(\d+)") for name in ("offsets", "commits"))
        if begun == done or not _has_rules(root):
            self._refresh(spark, root)
        return open_generation(root)

    def begin(
        self, spark: SparkSession, checkpoint: Location, batch_id: int, at_us: int
    ) -> tuple[BatchRecord, LayoutGeneration, tuple[str, ...]]:
        """Rebuild if the source has changed, unless the micro-batch is a replay."""
        root = _layout_in(checkpoint)
        if self.must_be_current and _has_rules(root) and "-" not in open_generation(root).facts[VERSION_FACT]:
            # Without `READING`, these rules are from 0.2.0, which may have recorded them during an outage.
            remove(batch_path(checkpoint, batch_id))
        is_new = read_batch(checkpoint, batch_id) is None
        notes = self._refresh(spark, root, self.must_be_current) if is_new else ()
        return *begin_batch(checkpoint, batch_id, root, at_us), notes

    def _refresh(self, spark: SparkSession, root: Location, must_succeed: bool = False) -> tuple[str, ...]:
        active = open_generation(root) if _has_rules(root) else None
        try:
            notes = self._rebuild(self.view_session or spark, root, active)
        except Exception as error:  # whatever is wrong with the source, the last rules still work
            if active is None or isinstance(self.source, Rules):  # trying those again would not help
                raise
            cause = str(error) if isinstance(error, PubSubError) else root_cause(error)
            if must_succeed:
                raise ClusterError(
                    "the cluster's rules cannot be read, and older ones could miss events",
                    seen=cause,
                    remedy="When the cluster answers again, restart the stream with the same checkpoint.",
                ) from error
            notes = (f"the rules were not updated, and generation {active.generation} stays in use: {cause}",)
        for text in notes:
            log.warning("%s", text)
        return notes

    def _rebuild(
        self, spark: SparkSession, root: Location, active: LayoutGeneration | None
    ) -> tuple[str, ...]:
        try:
            version = version_of(self.source, spark)
            if active is not None and active.facts.get(VERSION_FACT) == f"{READING}-{version}":
                return ()
            rules = read_rules(self.source, spark)
            # A cluster may never stop changing, but its listing has every rule that existed throughout.
            if isinstance(self.source, RuleFiles) and version_of(self.source, spark) != version:
                raise StoreError("the rules changed while they were read", seen=str(self.source.path))
        except OSError as error:
            raise StoreError("the rules cannot be read", seen=str(error)) from error
        _, findings = build_on_driver(rules, root, {VERSION_FACT: f"{READING}-{version}"})
        return (*rules.notes, *findings)


Follower = FollowedLayout | FollowedSource


def follow(
    rules: RuleSource, checkpoint: str | Path, spark: SparkSession, to_cluster: bool = False
) -> Follower:
    """Return the follower of a stream's rules; `to_cluster` says that a cluster is the output.

    Under Spark Connect it can be pickled.
    """
    if isinstance(rules, LayoutGeneration):
        return FollowedLayout(str(locate(rules.location, spark).parent), rules.generation)
    if isinstance(rules, str | Path):
        if not _has_rules(_layout_in(locate_table(checkpoint, spark))):
            if is_layout(rules, spark):
                return FollowedLayout(absolute(rules))
        else:  # a path that has vanished or cannot be reached is the source of the last run
            with suppress(StoreError):
                if is_layout(rules, spark) and _has_rules(locate(rules, spark)):
                    return FollowedLayout(absolute(rules))
    source = source_of(rules)
    if isinstance(source, RuleTable) and _is_session_view(source.name, spark):
        if not is_connect(spark):
            return FollowedSource(source, view_session=spark)
        warn(
            f"Under Spark Connect, a stream may not notice that the temporary view {source.name!r} is "
            "replaced. Use a table or a global temporary view.",
            PubSubWarning,
            may_raise=False,
        )
    return FollowedSource(source, must_be_current=to_cluster and isinstance(source, RunningCluster))


def _is_session_view(name: str, spark: SparkSession) -> bool:
    try:
        table = spark.catalog.getTable(name)
    except Exception:  # reading the rules reports it, or the stream goes on with the last ones
        return False
    return table.isTemporary and not table.namespace  # all sessions share the global ones


def rule_paths(rules: object) -> list[str | Path]:
    """Return the path that rules are read from, if any, so that no output is put there."""
    if isinstance(rules, LayoutGeneration):
        return [rules.location]
    if isinstance(rules, RuleFiles):
        return [rules.path]
    return [rules] if isinstance(rules, str | Path) else []


def _layout_in(checkpoint: Location) -> Location:
    return checkpoint / RECORDS_DIR / "rules"


def _has_rules(root: Location) -> bool:
    return (root / CURRENT_FILE).is_file()
