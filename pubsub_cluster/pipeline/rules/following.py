"""Keeps the rules of a stream up to date.

Rules that are not a layout already are built in layers inside the checkpoint. Each generation
records the version of the source that it was built from. So a replay finds the rules of its first attempt,
and a restart needs no rebuild, whatever has happened to the source.
"""

import logging
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pyspark.sql import SparkSession

from pubsub_cluster.base.errors import ClusterError, PubSubError, StoreError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.building.fragments import BARE_WORD
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.layers import LAYERS_MAX, Layers, layers_of
from pubsub_cluster.pipeline.outputs import check_shared
from pubsub_cluster.pipeline.reading.files import RuleFiles
from pubsub_cluster.pipeline.reading.rows import Rules
from pubsub_cluster.pipeline.reading.sources import Followed, RuleSource, RuleTable, is_layout, source_of
from pubsub_cluster.pipeline.rules.changes import Form, reading
from pubsub_cluster.pipeline.rules.generations import VERSION_FACT, Contents, Generations
from pubsub_cluster.pipeline.rules.layer_store import LayerStore, Merges, new_name
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.failures import job_errors, root_cause
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.files import (
    Location,
    highest_number,
    locate,
    locate_table,
    remove,
    spark_path,
)
from pubsub_cluster.pipeline.storage.layouts import open_generation
from pubsub_cluster.pipeline.streaming.records import BatchRecord, batch_path, begin_batch, read_batch
from pubsub_cluster.storage.layout_folder import CURRENT_FILE, LayoutGeneration

BASE_AGE_S_MAX = 4 * 86_400
"""Then all layers are merged, so that removed rules leave the checkpoint within a week."""
PATIENCE_S, RETRY_S = 30.0, 0.5
"""A micro-batch tries for so long to read a table or files, which a job may be replacing."""
log = logging.getLogger("pubsub_cluster.pipeline")


@dataclass(frozen=True)
class FollowedLayout:
    """A layout folder that something else builds: its active generation, or always the one of `number`."""

    folder: str
    number: int | None = None

    def start(self, spark: SparkSession, checkpoint: Location) -> Layers | None:
        """Return the rules that the stream starts with."""
        return layers_of(open_generation(locate(self.folder, spark), self.number))

    def begin(
        self, spark: SparkSession, checkpoint: Location, batch_id: int, at_us: int
    ) -> tuple[BatchRecord, Layers, tuple[str, ...]]:
        """Return a micro-batch's record and rules, and notes about the rules."""
        record, generation = begin_batch(checkpoint, batch_id, locate(self.folder, spark), at_us, self.number)
        return record, layers_of(generation), ()


@dataclass
class FollowedSource:
    """Rules that the stream builds itself. The methods are those of `FollowedLayout`.

    Attributes
    ----------
    filters_for_cluster : bool
        The source is a cluster, and so is the output.
    view_session : SparkSession, optional
        The session of a temporary view. That of a micro-batch has only a copy, from the stream's start.
    waits_for_merges : bool
        For a stream that would end before them.
    numbers_by_id : bool
        The result has no ids, so handles that the source does not give must follow the order of all ids.
    has_columns : bool
        The events are the rows of a table.
    """

    source: Followed
    filters_for_cluster: bool = False
    view_session: SparkSession | None = None
    waits_for_merges: bool = False
    numbers_by_id: bool = False
    has_columns: bool = False
    _stored: Generations | None = None
    _merges: Merges = field(default_factory=Merges)
    _is_shared: bool | None = None
    _is_final: bool = False  # the source cannot change, and has been read
    _is_closed: bool = False

    def start(self, spark: SparkSession, checkpoint: Location) -> Layers | None:
        """Return the rules that the stream starts with; None if only a Connect server can build them."""
        if is_connect(spark):  # the checkpoint and the source may be visible to the server alone
            return None
        stored = self._stored = Generations(checkpoint)
        # Builds during repeated restarts must not prune the generation that a replay needs.
        begun, done = (highest_number(checkpoint / name, r"(\d+)") for name in ("offsets", "commits"))
        if begun == done or not stored.exist():
            self._refresh(spark, stored)
        return stored.open(open_generation(stored.root))

    def begin(
        self, spark: SparkSession, checkpoint: Location, batch_id: int, at_us: int
    ) -> tuple[BatchRecord, Layers, tuple[str, ...]]:
        """Take the source's changes, unless the micro-batch is a replay."""
        stored = self._stored = self._stored or Generations(checkpoint)
        if (
            self.filters_for_cluster
            and stored.exist()
            and "-" not in open_generation(stored.root).facts[VERSION_FACT]
        ):
            # Without `READING`, these rules are from 0.2.0, which may have recorded them during an outage.
            remove(batch_path(checkpoint, batch_id))
        is_new = read_batch(checkpoint, batch_id) is None
        notes = self._refresh(spark, stored, PATIENCE_S) if is_new else []
        record, generation = begin_batch(checkpoint, batch_id, stored.root, at_us)
        rules = stored.open(generation)
        if is_new and (last := read_batch(checkpoint, batch_id - 1)) and last.generation == record.generation:
            stored.drop_replaced(generation, self._merges.names)
        return record, rules, tuple(notes)

    def close(self) -> None:
        """End the work in the background, once the stream has ended."""
        self._is_closed = True
        if self._stored is not None:
            self._stored.close()
        self._merges.cancel()

    def _refresh(self, spark: SparkSession, stored: Generations, patience_s: float = 0.0) -> list[str]:
        spark, notes, before = self.view_session or spark, list[str](), stored.contents()
        contents = self._read(spark, stored, before, notes, time.monotonic() + patience_s)
        must_wait = self.waits_for_merges or len(contents.layers) > LAYERS_MAX
        is_old = time.time() - contents.based_at_s > BASE_AGE_S_MAX
        self._merges.start(
            self._store(spark, stored, contents.form, notes), contents.layers, must_wait, is_old
        )
        contents = contents._replace(layers=self._merges.finish(contents.layers, notes))
        if contents.layers[:1] != before.layers[:1]:
            contents = contents._replace(based_at_s=time.time())
        if (contents.version, contents.layers) != (before.version, before.layers):
            stored.add(contents)
            stored.prune(self._merges.names)
        self._is_final = isinstance(self.source, Rules)
        notes = [text for text in notes if not (self.has_columns and text.endswith(f"[{BARE_WORD}]"))]
        for text in notes:
            log.warning("%s", text)
        return notes

    def _read(
        self, spark: SparkSession, stored: Generations, before: Contents, notes: list[str], deadline_s: float
    ) -> Contents:
        """Return the source's contents, or raise. The last rules would alert those who have left."""
        while True:
            try:
                return self._updated(spark, stored, before, notes)
            except Exception as error:
                stored.prune(self._merges.names)
                if isinstance(self.source, Rules) or not stored.exist():
                    raise
                is_cluster = isinstance(self.source, RunningCluster)  # its client has waited already
                if is_cluster or time.monotonic() >= deadline_s:
                    cause = str(error) if isinstance(error, PubSubError) else root_cause(error)
                    raise (ClusterError if is_cluster else StoreError)(
                        f"the stream cannot update its rules: {cause.rstrip('.')}",
                        remedy="When they can be read again, restart it with the same checkpoint.",
                    ) from error
                time.sleep(RETRY_S)
                if self._is_closed:
                    raise

    def _updated(
        self, spark: SparkSession, stored: Generations, before: Contents, notes: list[str]
    ) -> Contents:
        if self._is_final:
            return before
        try:
            with job_errors(), reading(self.source, spark, before.version) as found:
                if found is None:
                    return before
                may_add = found.form.has_handles or not self.numbers_by_id
                is_same = not found.is_whole or found.form.digest == before.form.digest
                layers = before.layers if may_add and is_same else ()
                store = self._store(spark, stored, found.form, notes)
                layers = store.updated(layers, found, self._merges.fixed_count(layers))
        except OSError as error:
            raise StoreError("the rules cannot be read", seen=str(error)) from error
        notes[:0] = found.notes
        # A cluster that does not know the stream's position may be another one.
        origin = new_name() if found.is_whole else before.origin
        origin = origin if isinstance(self.source, RunningCluster) else ""
        return Contents(found.version, found.form, layers, origin, before.based_at_s)

    def _store(self, spark: SparkSession, stored: Generations, form: Form, notes: list[str]) -> LayerStore:
        def is_shared() -> bool:
            if self._is_shared is None:
                try:
                    check_shared(spark_path(stored.folder), spark)
                except StoreError:
                    self._is_shared = False
                    log.warning(
                        "Executors do not see the checkpoint, so the driver builds all rules. "
                        "Mount it on every host, or give a URI."
                    )
                else:
                    self._is_shared = True
            return self._is_shared

        return LayerStore(
            spark, stored.folder, form, is_shared, findings=notes, is_stored=stored.allow_mistakes()
        )


Follower = FollowedLayout | FollowedSource


def follow(
    rules: RuleSource, checkpoint: str | Path, spark: SparkSession, to_cluster: bool = False, **options: Any
) -> Follower:
    """Return the follower of a stream's rules; `to_cluster` says that a cluster is the output.

    For `options`, see `FollowedSource`. Under Spark Connect it can be pickled.
    """
    if isinstance(rules, LayoutGeneration):
        return FollowedLayout(str(locate(rules.location, spark).parent), rules.generation)
    if isinstance(rules, str | Path):
        if not Generations(locate_table(checkpoint, spark)).exist():
            if is_layout(rules, spark):
                return FollowedLayout(absolute(rules))
        else:  # a path that has vanished or cannot be reached is the source of the last run
            with suppress(StoreError):
                if is_layout(rules, spark) and (locate(rules, spark) / CURRENT_FILE).is_file():
                    return FollowedLayout(absolute(rules))
    source = source_of(rules)
    if isinstance(source, RuleTable) and _is_session_view(source.name, spark):
        if not is_connect(spark):
            return FollowedSource(source, view_session=spark, **options)
        warn(
            f"Under Spark Connect, a stream may not notice that the temporary view {source.name!r} is "
            "replaced. Use a table or a global temporary view.",
            PubSubWarning,
            may_raise=False,
        )
    return FollowedSource(
        source, filters_for_cluster=to_cluster and isinstance(source, RunningCluster), **options
    )


def _is_session_view(name: str, spark: SparkSession) -> bool:
    try:
        table = spark.catalog.getTable(name)
    except Exception:  # reading the rules reports it
        return False
    return table.isTemporary and not table.namespace  # all sessions share the global ones


def rule_paths(rules: object) -> list[str | Path]:
    """Return the path that rules are read from, if any, so that no output is put there."""
    if isinstance(rules, LayoutGeneration):
        return [rules.location]
    if isinstance(rules, RuleFiles):
        return [rules.path]
    return [rules] if isinstance(rules, str | Path) else []
