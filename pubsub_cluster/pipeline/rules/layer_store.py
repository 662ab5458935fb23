"""Writes the layers of a stream's rules (`pipeline.layers`) into its checkpoint.

    layers/NAME/rows/     the rules as the source had them, and removals, in Parquet
    layers/NAME/layout/   a layout folder with one generation

Executors compare and build, unless the rules are few or only the driver sees the checkpoint. The first
layer of a cluster on this host is copied from it (`pipeline.rules.compiled`). Layers are merged in the
background, so that they stay few.
"""

import contextlib
import dataclasses
import itertools
import logging
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.pipeline.building.job import LayerOptions, build_on_driver, build_on_executors
from pubsub_cluster.pipeline.layers import LAYER_FACT
from pubsub_cluster.pipeline.reading.rows import (
    COLUMNS,
    REMOVED_CODE,
    ROW_SCHEMA,
    Row,
    Rules,
    rows_of_changes,
)
from pubsub_cluster.pipeline.reading.tables import marked_as_own, spark_schema
from pubsub_cluster.pipeline.rules import changes
from pubsub_cluster.pipeline.rules.changes import Form, Reading
from pubsub_cluster.pipeline.rules.compiled import CompiledRules, NotSharedError, copy_rules
from pubsub_cluster.pipeline.spark.failures import root_cause
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.files import (
    Location,
    local_copy,
    read_own,
    remove,
    spark_path,
    writing_into,
)

ROWS_DIR, LAYOUT_DIR = "rows", "layout"
OPEN_ROWS_MAX = 500
"""Up to this size, the newest layer is rewritten with each change. Every further layer slows matching."""
COPIED_ROWS_MIN = 2_000
"""The rules of a smaller cluster are compiled in a second, which also gives their warnings."""
_GROUP_ROWS = 20_000
log = logging.getLogger("pubsub_cluster.pipeline")
SIZE_RATIO = 16
"""A layer is merged with the newer ones unless it is this many times as large as they are."""
RETRY_S = 60.0


class Layer(NamedTuple):
    """The name of a layer's folder, and the number of its rows."""

    name: str
    size: int


def new_name() -> str:
    """Return a name that no other run of the stream can be writing to."""
    return uuid.uuid4().hex


@dataclasses.dataclass
class LayerStore:
    """Makes layers in `folder`, and collects the warnings about their rules in `findings`.

    The caller deletes the layers that it does not use. `is_stored` is as in `Linter.check`.
    """

    spark: SparkSession
    folder: Location
    form: Form
    is_shared: Callable[[], bool]
    task_count_max: int | None = None
    findings: list[str] = dataclasses.field(default_factory=list)
    is_stored: bool = False

    def updated(self, layers: Sequence[Layer], found: Reading, fixed_count: int) -> list[Layer]:
        """Return the layers after a reading. Changes leave the first `fixed_count` as they are."""
        if found.compiled is not None and (copied := self._copied(found.compiled)) is not None:
            return [copied]
        rows = found.rows
        if found.is_whole:
            if isinstance(rows, Iterable) or not (layers and self.is_shared()):
                whole = self._write(new_name(), rows)
                if not layers or self._is_for_driver(whole.size):
                    return [self._compile(whole, is_delta=False)]
                rows = self._frame(whole)
            rows = _differences(self._newest_frame(layers, is_delta=False), rows)
        if not (delta := self._write(new_name(), rows)).size:
            return list(layers)
        if len(layers) > fixed_count and layers[-1].size + delta.size <= OPEN_ROWS_MAX:
            return [*layers[:-1], self.merged(new_name(), [layers[-1], delta], len(layers) > 1)]
        return [*layers, self._compile(delta, is_delta=True)]

    def merged(self, name: str, layers: Sequence[Layer], is_delta: bool) -> Layer:
        """Make one layer of adjacent ones. A base needs no removals."""
        newest = (
            self._newest_rows if self._is_for_driver(sum(one.size for one in layers)) else self._newest_frame
        )
        return self._compile(self._write(name, newest(layers, is_delta)), is_delta)

    def _copied(self, compiled: Callable[[], CompiledRules]) -> Layer | None:
        """Return a layer with all rules of a cluster; None if they are to be compiled."""
        name = new_name()
        try:
            if (rules := compiled()).state.counts.rows < COPIED_ROWS_MIN:
                return None
            root = self.folder / name / LAYOUT_DIR
            with _writing_rows(self.folder / name / ROWS_DIR) as add:
                _, schema, limits = self.form
                size = copy_rules(
                    rules, schema, limits, root, self.spark, lambda some: add(rows_of_changes(some))
                )
        except NotSharedError as reason:
            log.info("the stream compiles the cluster's rules itself: %s", reason)
            remove(self.folder / name)
            return None
        return Layer(name, size)

    def _is_for_driver(self, row_count: int) -> bool:
        return row_count <= changes.DRIVER_ROWS_MAX or not self.is_shared()

    def _newest_rows(self, layers: Sequence[Layer], is_delta: bool) -> list[Row]:
        rows: list[Row] = []
        for layer in reversed(layers):
            newer = {row["id"] for row in rows}
            rows += [row for row in self._rows(layer) if row["id"] not in newer]
        return [row for row in rows if is_delta or row["code"] != REMOVED_CODE]

    def _newest_frame(self, layers: Sequence[Layer], is_delta: bool) -> DataFrame:
        rows, *newer = map(self._frame, layers)
        for frame in newer:
            rows = rows.join(frame.select("id"), "id", "anti").unionByName(frame)
        return rows if is_delta else rows.where(~F.col("code").eqNullSafe(REMOVED_CODE))

    def _rows(self, layer: Layer) -> list[Row]:
        with local_copy(self.folder / layer.name / ROWS_DIR) as local:
            return list(pq.read_table(local, partitioning=None).to_pylist())

    def _frame(self, layer: Layer) -> DataFrame:
        return read_own(self.spark, spark_schema(COLUMNS), self.folder / layer.name / ROWS_DIR)

    def _write(self, name: str, rows: Iterable[Row] | DataFrame) -> Layer:
        target, size = self.folder / name / ROWS_DIR, 0
        if not isinstance(rows, Iterable):
            if self.is_shared():
                rows.write.parquet(spark_path(target))
                return Layer(name, self._frame(Layer(name, 0)).count())
            rows = list(rows.toArrow().to_pylist())
        rest = iter(rows)
        with _writing_rows(target) as add:
            while group := list(itertools.islice(rest, _GROUP_ROWS)):
                add(group)
                size += len(group)
        return Layer(name, size)

    def _compile(self, layer: Layer, is_delta: bool) -> Layer:
        root, (has_handles, schema, limits) = self.folder / layer.name / LAYOUT_DIR, self.form
        if self._is_for_driver(layer.size):
            rows = self._rows(layer)
            for row in () if has_handles else rows:
                del row["handle"]
            self.findings += build_on_driver(
                Rules(rows, schema, limits), root, {LAYER_FACT: True}, is_delta, self.is_stored
            )[1]
        else:
            frame = marked_as_own(self._frame(layer))
            build_on_executors(
                frame if has_handles else frame.drop("handle"),
                str(root),
                schema=schema,
                limits=limits,
                on_warning=self.findings.append,
                layer=LayerOptions(is_delta, self.task_count_max, self.is_stored),
            )
        return layer


@contextlib.contextmanager
def _writing_rows(target: Location) -> Iterator[Callable[[list[Row]], None]]:
    """Yield a function that appends rows to a new table."""
    waiting: list[Row] = []

    def add(rows: list[Row], count_min: int = _GROUP_ROWS) -> None:
        waiting.extend(rows)
        if len(waiting) >= count_min:  # a cluster's pages may be short, and each write is a row group
            writer.write_batch(pa.RecordBatch.from_pylist(waiting, ROW_SCHEMA))
            waiting.clear()

    with (
        writing_into(target) as local,
        (local / "part-0.parquet").open("wb") as file,
        pq.ParquetWriter(file, ROW_SCHEMA) as writer,
    ):
        yield add
        add([], count_min=1)


def _differences(known: DataFrame, present: DataFrame) -> DataFrame:
    """Return the present rows of each id whose rows have changed, or a removal. Only hashes are compared."""
    content = F.to_json(F.struct([name for name in COLUMNS if name != "file"]))
    digest = F.xxhash64(content).alias("digest")
    both = present.select("id", digest, F.lit(1).alias("side")).union(known.select("id", digest, F.lit(-1)))
    balances = both.groupBy("id", "digest").agg(F.sum("side").alias("balance"))
    changed = balances.where("balance != 0").select("id").distinct()
    rows = changed.join(present.withColumn("exists", F.lit(True)), "id", "left")
    return rows.withColumn("code", F.when(F.col("exists"), F.col("code")).otherwise(REMOVED_CODE)).drop(
        "exists"
    )


class _Merge(threading.Thread):
    """The thread's name is also that of the new layer, and of its group of jobs."""

    def __init__(self, store: LayerStore, layers: Sequence[Layer], is_delta: bool) -> None:
        super().__init__(name=new_name(), daemon=True)
        self._store, self.layers, self._is_delta = store, list(layers), is_delta
        self.outcome: Layer | str = "it was interrupted"

    def run(self) -> None:
        try:
            if not is_connect(self._store.spark):
                self._store.spark.sparkContext.setJobGroup(
                    self.name, "merging the layers of a stream's rules"
                )
            self.outcome = self._store.merged(self.name, self.layers, self._is_delta)
        except Exception as error:  # the layers still work as they are
            self.outcome = root_cause(error)

    def cancel(self) -> None:
        while self.is_alive() and not is_connect(self._store.spark):
            self._store.spark.sparkContext.cancelJobGroup(self.name)
            self.join(0.2)


class Merges:
    """The running merges of one stream. Small layers go on being merged while a base is built."""

    def __init__(self) -> None:
        self._running: list[_Merge] = []
        self._retry_s = 0.0

    @property
    def names(self) -> set[str]:
        """The layers that are being read or written."""
        return {name for one in self._running for name in (one.name, *[layer.name for layer in one.layers])}

    def fixed_count(self, layers: Sequence[Layer]) -> int:
        """Return how many of the oldest layers must stay as they are."""
        return max((at + 1 for at, one in enumerate(layers) if one.name in self.names), default=0)

    def start(
        self, store: LayerStore, layers: Sequence[Layer], must_wait: bool, takes_all: bool = False
    ) -> None:
        """Begin a merge if one is due. With `must_wait`, return only when all have ended."""
        takes_all &= not self._running
        closed = layers if takes_all or layers[-1].size >= OPEN_ROWS_MAX else layers[:-1]
        for at in (
            range(self.fixed_count(layers), len(closed) - 1) if time.monotonic() >= self._retry_s else ()
        ):
            if takes_all or closed[at].size <= SIZE_RATIO * sum(one.size for one in closed[at + 1 :]):
                own = dataclasses.replace(store, findings=[])
                if not (must_wait or is_connect(store.spark)):  # Spark would give an earlier job all cores
                    own.task_count_max = max(store.spark.sparkContext.defaultParallelism // 2, 1)
                self._running.append(_Merge(own, closed[at:], is_delta=at > 0))
                self._running[-1].start()
                break
        for one in self._running if must_wait else ():
            one.join()

    def finish(self, layers: Sequence[Layer], notes: list[str]) -> list[Layer]:
        """Return the layers after the merges that have ended, and note their failures."""
        layers = list(layers)
        for one in [one for one in self._running if not one.is_alive()]:
            self._running.remove(one)
            if isinstance(one.outcome, str):
                notes.append(
                    f"changed rules were not merged into the index, so matching is slower: {one.outcome}"
                )
                self._retry_s = time.monotonic() + RETRY_S
            elif one.layers[0] in layers:  # or all rules were built again meanwhile
                at = layers.index(one.layers[0])
                layers[at : at + len(one.layers)] = [one.outcome]
        return layers

    def cancel(self) -> None:
        """End all merges."""
        for one in self._running:
            one.cancel()
