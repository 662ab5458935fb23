"""Keeps a keyed stream's state in its checkpoint, as a few sorted Parquet tables, or *runs*.

    alerts-2/7/psc_kind=state/    the buckets that micro-batch 7 has changed or taken over
    alerts-2/7.json               the runs that count after it

Of a bucket's rows the newest counts. A micro-batch takes over the newest runs if they are small or many, and
all once the oldest is stale, which frees what has expired. It changes no earlier run, so it can be replayed.
A run is durable before a list names it, and stays until none of the last few lists does.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET
from pubsub_cluster.pipeline.keyed.records import OPEN, VALUE, WRITTEN_BY
from pubsub_cluster.pipeline.storage.files import (
    Location,
    load_json,
    names_in,
    read_own,
    remove,
    store_json,
    syncer,
    table_size_bytes,
)
from pubsub_cluster.pipeline.streaming.records import GOING_BACK, RECORDS_DIR

STATE_DIR = "alerts-2"
"""The number is that of the format of this module and `records`."""
KIND = "psc_kind"
COLUMNS = f"{BUCKET} long, {VALUE} binary, {OPEN} binary, {WRITTEN_BY} long"
SMALL_SIZE_BYTES = 2 << 20  # writing so much again is cheaper than the job that lists the needed buckets
SIZE_RATIO = 2.5  # of the newer runs to one that is merged with them
RUNS_MAX = 24
EARLIER_STATES = 3  # a stream can go back so many micro-batches; the states share most of their runs
SEEK_SIZE_BYTES = 1 << 20  # reading so much takes about as long as finding one bucket
SEEKS_MAX, SCAN_SEEKS = 4_096, 128  # Parquet's filter for one scan is nested as deeply as it has values
PARQUET = {
    "parquet.enable.dictionary": "false",  # it does not pay for hashes
    "parquet.page.row.count.limit": "512",  # to find a bucket, Spark reads a page
    # It reads thousands of rows at once, whatever their size, but only of one row group.
    "parquet.block.size": str(8 << 20),
    "parquet.page.size.row.check.min": "4",
    "parquet.page.size.row.check.max": "256",
}


class Run(NamedTuple):
    """The micro-batch that wrote a run, its time, the `Layers.origin` of its handles, and the run's size."""

    batch_id: int
    at_us: int
    origin: str
    size_bytes: int


class _Record(msgspec.Struct):
    """The runs after a micro-batch. Those that 0.8.0 began have keys hashed `Spelling.AS_WRITTEN`."""

    runs: list[Run]
    has_split_keys: bool = True


def kept_count(runs: Sequence[Run], stale_before_us: float) -> int:
    """Return how many of the oldest runs the next micro-batch leaves as they are."""
    for at, run in enumerate(runs[:RUNS_MAX]):
        newer_bytes = sum(one.size_bytes for one in runs[at + 1 :])
        is_small = run.size_bytes + newer_bytes <= SMALL_SIZE_BYTES
        if is_small or SIZE_RATIO * run.size_bytes <= newer_bytes or run.at_us < stale_before_us:
            return at
    return min(len(runs), RUNS_MAX)


class State:
    """The state's folder. Give it the session of a micro-batch, which is a copy: it changes settings."""

    def __init__(self, spark: SparkSession, checkpoint: Location) -> None:
        self._spark, self.folder = spark, checkpoint / RECORDS_DIR / STATE_DIR
        self.has_split_keys = True  # until `begin` has read that

    def table(self, batch_id: int, kind: str = "state") -> Location:
        """Return where a micro-batch's run is, or its ``alerts``."""
        return self.folder / str(batch_id) / f"{KIND}={kind}"

    def recorded(self) -> list[int]:
        """Return the micro-batches after which the runs are known."""
        return [
            int(one[1]) for name in names_in(self.folder) if (one := re.fullmatch(r"(-?\d+)\.json", name))
        ]

    def begin(self, batch_id: int, checks_files: bool) -> list[Run]:
        """Return the runs before a micro-batch, oldest first; raises `StoreError`.

        Delete all but the last `EARLIER_STATES` states before it.
        """
        earlier = sorted(one for one in self.recorded() if one < batch_id)[-EARLIER_STATES:]
        last = earlier.pop() if earlier else batch_id - 1
        runs = (record := self._record_after(last)).runs
        self.has_split_keys = record.has_split_keys and bool(runs)
        for run in runs if checks_files else ():
            if table_size_bytes(self.table(run.batch_id)) != run.size_bytes:
                raise incomplete(self.table(run.batch_id))
            self._sync(run.batch_id)  # it may be a fresh copy, or from 0.5.0, which synced no run
        used = _names_of(last, runs)
        for one in earlier:
            with suppress(StoreError):  # a damaged spare must not stop the stream
                used |= _names_of(one, self._record_after(one).runs)
        for name in names_in(self.folder):
            if name not in used and not name.startswith("."):
                remove(self.folder / name)
        return runs

    def _record_after(self, batch_id: int) -> _Record:
        path = self.folder / f"{batch_id}.json"
        try:
            return msgspec.convert(load_json(path), _Record)
        except FileNotFoundError, ValueError, msgspec.ValidationError:
            raise incomplete(path) from None

    def _sync(self, batch_id: int) -> None:
        syncer(self.table(batch_id), self.folder.parent)()

    def finish(self, kept: Sequence[Run], batch_id: int, at_us: int, origin: str) -> int:
        """Record the runs after a micro-batch, and return their size."""
        self._sync(batch_id)
        runs = [*kept, Run(batch_id, at_us, origin, table_size_bytes(self.table(batch_id)))]
        record = {
            "runs": [list(one) for one in runs if one.size_bytes],
            "has_split_keys": self.has_split_keys,
        }
        store_json(self.folder / f"{batch_id}.json", record)
        return sum(one.size_bytes for one in runs)

    def read(self, runs: Sequence[Run]) -> DataFrame:
        """Return all rows of some runs."""
        return read_own(self._spark, COLUMNS, *[self.table(one.batch_id) for one in runs])

    def look_up(self, runs: Sequence[Run], events: DataFrame, with_alarms: bool = False) -> list[DataFrame]:
        """Return the rows that some runs have for the buckets of persisted events, or of any open alarm."""
        rows, wanted = self.read(runs), events.where(F.col(BUCKET) >= 0).select(BUCKET)
        if with_alarms:
            wanted = wanted.union(rows.where(F.col(OPEN).isNotNull()).select(BUCKET))
        count_max = min(max(sum(one.size_bytes for one in runs) // SEEK_SIZE_BYTES, SCAN_SEEKS), SEEKS_MAX)
        # This job also gives Spark the size of `events`, by which it chooses the kind of join.
        buckets = sorted(row[0] for row in wanted.distinct().limit(count_max + 1).collect())
        if len(buckets) > count_max:
            return [rows.join(wanted, BUCKET, "semi")]
        self._spark.conf.set("spark.sql.parquet.pushdown.inFilterThreshold", SCAN_SEEKS)
        lists = [
            ", ".join(map(str, buckets[at : at + SCAN_SEEKS])) for at in range(0, len(buckets), SCAN_SEEKS)
        ]
        return [rows.where(f"{BUCKET} IN ({one})") for one in lists]


def _names_of(batch_id: int, runs: Sequence[Run]) -> set[str]:
    """Return the entries of the state's folder that make up the state after a micro-batch."""
    return {f"{batch_id}.json", f"{batch_id}.json.part", *[str(one.batch_id) for one in runs]}


def incomplete(place: Location) -> StoreError:
    """Return the error for a part of the state that is missing or damaged."""
    return StoreError(
        "the alert state does not fit this micro-batch",
        seen=f"{place} is missing or damaged",
        remedy="Restore the whole checkpoint from one moment. Copy it only while the stream is stopped. "
        "An older copy needs a new output. "
        f"Or go back before the damage, by up to {EARLIER_STATES} micro-batches: {GOING_BACK}",
    )
