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

from pubsub_cluster.base.errors import PubSubError, StoreError
from pubsub_cluster.pipeline.build.job import build_on_driver
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.rule_files import RuleFiles, Rules
from pubsub_cluster.pipeline.rules.sources import (
    Followed,
    RuleSource,
    is_layout,
    read_rules,
    source_of,
    version_of,
)
from pubsub_cluster.pipeline.spark.failures import root_cause
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.files import Location, highest_number, locate, locate_table
from pubsub_cluster.pipeline.storage.layouts import open_generation
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR, BatchRecord, begin_batch, read_batch
from pubsub_cluster.shm.files.layout_folder import CURRENT_FILE, LayoutGeneration

VERSION_FACT = "source_version"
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
    """Rules that the stream builds itself. The methods are those of `FollowedLayout`."""

    source: Followed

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
        notes = self._refresh(spark, root) if read_batch(checkpoint, batch_id) is None else ()
        return *begin_batch(checkpoint, batch_id, root, at_us), notes

    def _refresh(self, spark: SparkSession, root: Location) -> tuple[str, ...]:
        active = open_generation(root) if _has_rules(root) else None
        try:
            notes = self._rebuild(spark, root, active)
        except Exception as error:  # whatever is wrong with the source, the last rules still work
            if active is None or isinstance(self.source, Rules):  # trying those again would not help
                raise
            cause = str(error) if isinstance(error, PubSubError) else root_cause(error)
            notes = (f"the rules were not updated, and generation {active.generation} stays in use: {cause}",)
        for text in notes:
            log.warning("%s", text)
        return notes

    def _rebuild(
        self, spark: SparkSession, root: Location, active: LayoutGeneration | None
    ) -> tuple[str, ...]:
        try:
            version = version_of(self.source, spark)
            if active is not None and active.facts.get(VERSION_FACT) == version:
                return ()
            rules = read_rules(self.source, spark)
            # A cluster may never stop changing, but its listing has every rule that existed throughout.
            if isinstance(self.source, RuleFiles) and version_of(self.source, spark) != version:
                raise StoreError("the rules changed while they were read", seen=str(self.source.path))
        except OSError as error:
            raise StoreError("the rules cannot be read", seen=str(error)) from error
        _, findings = build_on_driver(rules, root, {VERSION_FACT: version})
        return (*rules.notes, *findings)


Follower = FollowedLayout | FollowedSource


def follow(rules: RuleSource, checkpoint: str | Path, spark: SparkSession) -> Follower:
    """Return the picklable follower of a stream's rules."""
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
    return FollowedSource(source_of(rules))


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
