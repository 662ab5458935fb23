"""The Spark job that computes event statistics (see `tuner.statistics.frequencies`).

Tasks read events as matching does (`pipeline.matching.feeds`). Each partial result takes
a few megabytes, mostly sampled events, so large numbers of them are merged on executors before they reach the
driver.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import types as T

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.building.workspace import partition_id
from pubsub_cluster.pipeline.io.batches import coalesced
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.io.listing import Listing, list_input, skipping_bad_files
from pubsub_cluster.pipeline.io.paths import has_scheme
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.documents import without_members
from pubsub_cluster.pipeline.matching.events import BatchReader
from pubsub_cluster.pipeline.matching.feeds import EventInput, listed_input
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.outputs import check_output
from pubsub_cluster.pipeline.storage.files import Location, locate, writing_into
from pubsub_cluster.protocol.batch import check_payload, decode_payload
from pubsub_cluster.protocol.batch.slicing import pieces_of
from pubsub_cluster.tuner.messages import STATISTICS_FILE
from pubsub_cluster.tuner.statistics.frequencies import NO_FREQUENCIES, EventCounter, Frequencies, merge
from pubsub_cluster.tuner.statistics.frequencies_file import (
    StoredFrequencies,
    from_bytes,
    to_bytes,
    write_frequencies,
)
from pubsub_cluster.tuner.statistics.value_counts import most_frequent

EVENTS_PER_BATCH = 1 << 16
"""Small enough for a column to stay in the CPU cache while it is counted."""

PARTS_MERGED = 16
"""Parts that one task, or the driver, merges at a time."""

TOP_VALUES = 5
SOURCES_LISTED_MAX = 100
_LIMITS = Limits(events_per_batch_max=EVENTS_PER_BATCH, batch_size_bytes_max=1 << 40)
_PART = T.StructType(
    [T.StructField("frequencies", T.BinaryType()), T.StructField("rejects", T.ArrayType(T.StringType()))]
)
_ARROW_PART = pa.schema([("frequencies", pa.binary()), ("rejects", pa.list_(pa.string()))])


class Statistics(NamedTuple):
    """The result of a statistics job.

    `rejects` has what could not be counted, by file and reason: ``file, rows, first, reason, seen``.
    """

    frequencies: Frequencies
    rejects: list[dict[str, Any]]


def count_files(
    session: SparkSession,
    paths: Sequence[str],
    schema: Schema = EMPTY_SCHEMA,
    *,
    event_id: str = ID_COLUMN,
    tasks: int | None = None,
) -> Statistics:
    """Count the events in files; the driver gets the result, which is small.

    `paths` and `tasks` are as for `match_files`. The column `event_id` is not counted as an attribute. Raises
    `CallerError` if there are no files, or none can be read.
    """
    needs = Needs(schema=schema, everything=True, drop=[event_id])

    def count(listing: Listing) -> Statistics:
        return _count(listed_input(session, listing, needs, tasks=tasks, with_ids=False))

    return skipping_bad_files(list_input(session, paths), count)


def _count(events: EventInput) -> Statistics:
    work = partial(count_batches, schema=events.needs.schema, drop=events.dropped_members)
    parts = [feed.frame.mapInArrow(partial(work, read=feed.read), _PART) for feed in events.feeds]
    return _merged(union_of(parts), events.task_count)


def count_batches(
    batches: Iterator[pa.RecordBatch], read: BatchReader, schema: Schema, drop: Collection[str] = ()
) -> Iterator[pa.RecordBatch]:
    """Count the events of one task."""
    counter, rejects, partition, seen = EventCounter(), Rejects(), f"partition {partition_id()}", 0
    for payload, ids, file, first_row, *_ in read(coalesced(batches, EVENTS_PER_BATCH), rejects):
        source, first_row = (partition, seen) if first_row is None else (str(file), first_row)
        for start, piece in pieces_of(without_members(payload, drop), EVENTS_PER_BATCH):
            rows = range(first_row + start, first_row + start + piece.header["event_count"])
            try:
                check_payload(piece.header, piece.buffers, _LIMITS)
                raw = decode_payload(piece.header, piece.buffers, schema, _LIMITS)
            except PubSubError as error:
                rejects.add(file, error.condition, len(rows), f"row {rows.start}", error.seen)
                continue
            rejects.add_events(file, raw.refused, {at: f"row {rows[at]}" for at in raw.refused})
            counter.add(raw, source, rows.start)
        seen += len(ids)
    yield _row(counter.frequencies(), rejects)


def merge_parts(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Merge the results of tasks into one row."""
    merged = _merged_rows(row for batch in batches for row in batch.to_pylist())
    yield _row(*merged)


def _row(frequencies: Frequencies, rejects: Rejects) -> pa.RecordBatch:
    return pa.RecordBatch.from_pylist(
        [{"frequencies": to_bytes(frequencies), "rejects": rejects.lines()}], _ARROW_PART
    )


def _merged(parts: DataFrame, part_count: int | None) -> Statistics:
    """Run a job and merge its partial results; an unknown `part_count` is assumed to be large."""
    if part_count is None or part_count > PARTS_MERGED:
        parts = parts.repartition(PARTS_MERGED if part_count is None else -(-part_count // PARTS_MERGED))
        parts = parts.mapInArrow(merge_parts, _PART)
    frequencies, rejects = _merged_rows(row.asDict() for row in parts.collect())
    return Statistics(
        frequencies, sorted(rejects.records(), key=lambda record: (str(record["file"]), record["reason"]))
    )


def _merged_rows(rows: Iterable[Mapping[str, Any]]) -> tuple[Frequencies, Rejects]:
    """Merge rows one by one: each is some megabytes."""
    frequencies, rejects = NO_FREQUENCIES, Rejects()
    for row in rows:
        frequencies = merge([frequencies, from_bytes(bytes(row["frequencies"]))])
        rejects.add_lines(row["rejects"])
    return frequencies, rejects


def write_statistics(
    folder: str | Path,
    found: Statistics,
    schema: Schema,
    sources: Sequence[str],
    spark: SparkSession | None = None,
) -> Location:
    """Write the file for ``tune import-statistics`` and return its path. A URI needs `spark`.

    Raises `OSError`, or `CallerError` if `check_output` refuses the folder.
    """
    check_output(folder, output_kinds.STATISTICS, sources, spark)
    target = locate(folder, spark) if has_scheme(folder) else Path(folder)
    about = {
        "sources": list(sources)[:SOURCES_LISTED_MAX],
        "source_count": len(sources),
        "made_us": time.time_ns() // 1_000,
    }
    with writing_into(target) as local:
        write_frequencies(
            local / STATISTICS_FILE, StoredFrequencies(found.frequencies, schema.to_json(), about)
        )
    return target / STATISTICS_FILE


def summarise(frequencies: Frequencies) -> list[dict[str, Any]]:
    """Return a line for each attribute, in the order of names.

    ``attribute, present`` (share of events), ``kinds`` (values by kind), ``distinct`` and ``exact`` (else it
    is an estimate), ``error`` (largest standard error of a share that is estimated), ``top``: pairs of a
    value, in its canonical form, and its share of all events.
    """
    lines = []
    for name, mine in sorted(frequencies.attributes.items()):
        values, counted = frequencies.values(name)
        totals = mine.totals
        kinds = {"boolean": totals.false + totals.true, "number": totals.numbers, "text": totals.texts}
        lines.append(
            {
                "attribute": name,
                "present": totals.present / max(frequencies.event_count, 1),
                "kinds": {kind: count for kind, count in kinds.items() if count},
                "distinct": mine.distinct_count(frequencies.limits),
                "exact": mine.is_exact,
                "error": frequencies.error(name),
                "top": [
                    [value, times / max(counted, 1)] for value, times in most_frequent(values, TOP_VALUES)
                ],
            }
        )
    return lines
