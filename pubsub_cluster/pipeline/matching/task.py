"""The matching tasks run by Python workers: event batches in, match batches out."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple, ParamSpec

import pyarrow as pa

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.engine import (
    EVENTS_PER_CALL_MAX,
    BatchMatches,
    PartsEngine,
    engine_of,
)
from pubsub_cluster.pipeline.matching.events import BatchReader
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.batch.slicing import pieces_of

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.matching.reporting import Report

CLOCK = "__psc_clock"
"""The helper column that carries the time of a micro-batch to the workers."""

RESULT_ROWS = 1 << 14
NO_ID = "the event has no id"

P = ParamSpec("P")


class MatchOptions(NamedTuple):
    """The evaluation time, the optional result columns, and what happens to rejects.

    Attributes
    ----------
    at_us : int or None
        With None, the input has the time in the column `CLOCK`.
    ids, owners : bool
    tally : bool
        Add rows that count the events: ``handle`` is the count, and all else is null.
    strict : bool
        Fail at the first reject.
    report : callable, optional
        Is given a task's rejects, if it has any.
    """

    at_us: int | None
    ids: bool
    owners: bool
    tally: bool = False
    strict: bool = False
    report: Report | None = None


def _coalesce(work: Callable[P, Iterator[pa.RecordBatch]]) -> Callable[P, Iterator[pa.RecordBatch]]:
    """Coalesce small result batches, since Spark has a fixed cost per batch."""

    @functools.wraps(work)
    def combined(*args: P.args, **options: P.kwargs) -> Iterator[pa.RecordBatch]:
        held: list[pa.RecordBatch] = []
        rows = 0
        for batch in work(*args, **options):
            if batch.num_rows:
                held.append(batch)
                rows += batch.num_rows
            if rows >= RESULT_ROWS:
                yield from pa.Table.from_batches(held).combine_chunks().to_batches()
                held, rows = [], 0
        if held:
            yield from pa.Table.from_batches(held).combine_chunks().to_batches()

    return combined


@_coalesce
def match_batches(
    batches: Iterator[pa.RecordBatch],
    read: BatchReader,
    selection: Selection,
    id_type: pa.DataType,
    answer: MatchOptions,
    reports: bool = True,
) -> Iterator[pa.RecordBatch]:
    """Match a task's events against one bundle; with `reports`, the last rows are the rejects."""
    rejects, at_us = Rejects(), answer.at_us
    if at_us is None:
        if (head := next((batch for batch in batches if batch.num_rows), None)) is None:
            return
        at_us, batches = head.column(CLOCK)[0].as_py(), itertools.chain([head], batches)
    for events in read(batches, rejects):
        engine = engine_of(selection)
        for first, piece in pieces_of(events.payload, EVENTS_PER_CALL_MAX):
            found = engine.match(piece, at_us)
            ids = _typed(events.ids.slice(first, piece.header["event_count"]), id_type)
            rejects.add_events(events.file, found.refused, ids)
            result = result_batch(engine, found, ids, answer)
            if ids.null_count:
                result = result.filter(result.column(ID_COLUMN).is_valid())
                if count := ids.null_count - sum(not ids[at].is_valid for at in found.refused):
                    rejects.add(
                        events.file, NO_ID, count, None, f"null, absent or not convertible to {id_type}"
                    )
            if answer.strict:
                _raise_first(rejects)
            yield result
            if reports and answer.tally:
                yield pa.RecordBatch.from_pylist([{"handle": len(ids)}], result.schema)
    if answer.strict:
        _raise_first(rejects)
    if reports:
        if answer.report is not None and (records := rejects.records()):
            answer.report(records)
        yield from _reject_rows(rejects, id_type, answer)


def _raise_first(rejects: Rejects) -> None:
    if records := rejects.records():
        raise EventError(
            f"a strict job has rejected input: {records[0]['reason']}",
            seen=", ".join(
                f"{key} {records[0][key]!r}" for key in ("first", "seen", "file") if records[0][key]
            ),
            remedy="Correct the input, or run without `strict` (--strict) to match the rest.",
        )


def _typed(ids: pa.Array, id_type: pa.DataType) -> pa.Array:
    """Cast ids; those that do not fit become null."""
    try:
        return ids.cast(id_type)
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
        if len(ids) <= 1:
            return pa.nulls(len(ids), id_type)
    return pa.concat_arrays([_typed(ids.slice(at, 1), id_type) for at in range(len(ids))])


def result_batch(
    engine: PartsEngine, found: BatchMatches, names: pa.Array, answer: MatchOptions
) -> pa.RecordBatch:
    """Return matches as a batch of the result's columns."""
    columns = [names.take(pa.array(found.event)), pa.array(found.handle)]
    labels = [ID_COLUMN, "handle"]
    for label, wanted in (("id", answer.ids), ("owner", answer.owners)):
        if wanted:
            columns.append(engine.texts(found, label))
            labels.append(label)
    columns.append(pa.nulls(len(found.event), pa.string()))
    return pa.RecordBatch.from_arrays(columns, [*labels, "reject"])


def _reject_rows(rejects: Rejects, id_type: pa.DataType, answer: MatchOptions) -> Iterator[pa.RecordBatch]:
    lines = rejects.lines()
    if not lines:
        return
    count = len(lines)
    columns = [pa.nulls(count, id_type), pa.nulls(count, pa.int64())]
    labels = [ID_COLUMN, "handle", *(["id"] if answer.ids else []), *(["owner"] if answer.owners else [])]
    columns += [pa.nulls(count, pa.string())] * (len(labels) - 2)
    yield pa.RecordBatch.from_arrays([*columns, pa.array(lines)], [*labels, "reject"])
