"""The task that a Python worker runs: it takes Arrow batches of events and yields Arrow batches of matches.

Events that cannot be matched are counted and returned as the last rows, so that one bad event does not fail
the job unless it is ``strict``. Small result batches are joined, because Spark has a fixed cost for each
batch.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

import numpy as np
import pyarrow as pa

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.pipeline.io.batches import coalesced
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.documents import converted, note_unopened, opened, without_members
from pubsub_cluster.pipeline.matching.engine import EVENTS_PER_CALL_MAX, BatchMatches, PartsEngine, engine_of
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.events import BatchReader, Events
from pubsub_cluster.pipeline.matching.invalid_values import LenientMatcher
from pubsub_cluster.pipeline.matching.kept import kept_values
from pubsub_cluster.pipeline.matching.keyed_input import current_events
from pubsub_cluster.pipeline.matching.result_rows import (
    ENTRY_COLUMN,
    ID_COLUMN,
    REJECT_COLUMN,
    TALLY_COLUMN,
    ResultRows,
)
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import pieces_of, slice_payload, take_payload
from pubsub_cluster.readers.options import ReadOptions

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.matching.reporting import Reporter

CLOCK = "__psc_clock"
"""The helper column that carries the time of a micro-batch to the workers."""

RESULT_ROWS, RESULT_SIZE_BYTES = 1 << 14, 8 << 20
PIECE_MATCHES, FIRST_PIECE_EVENTS, GROWTH = 1 << 17, 256, 8
NO_ID = "the event has no id"

Send: TypeAlias = Callable[[Events], None]
Forward: TypeAlias = Callable[[Rejects], contextlib.AbstractContextManager[Send]]
"""Is called once in each task, and yields the function that takes the events that matched."""
type Describe = Callable[[Events, BatchMatches, Mask], pa.RecordBatch]
"""Makes the rows of a keyed job from `current_events`."""


class MatchOptions(NamedTuple):
    """What a matching task does, beside reading its input.

    Attributes
    ----------
    at_us : int, EventClock or None
        The evaluation time. With None, the input has it in the column `CLOCK`.
    keep : mapping of str to str, optional
        As in `Needs`.
    envelope : str, optional
        The envelope to open. Without it, envelopes are only reported.
    strict : bool
        Fail at the first reject.
    values : ReadOptions, optional
        As in `EventInput`.
    drop : collection of str
        Members to remove from each event, once it is out of its envelope.
    optional : mapping of str to bool, optional
        As from `Needs.optional`.
    forwards_all : bool
        Also forward the events that match nothing.
    describe : callable, optional
        Makes the result instead of `ResultRows.of_matches`.
    needs_ids : bool
        Reject an event whose id is null.
    """

    at_us: int | EventClock | None
    rows: ResultRows
    keep: Mapping[str, str] | None = None
    envelope: str | None = None
    strict: bool = False
    reporter: Reporter | None = None
    forward: Forward | None = None
    values: ReadOptions | None = None
    drop: Collection[str] = ()
    optional: Mapping[str, bool] | None = None
    forwards_all: bool = False
    describe: Describe | None = None
    needs_ids: bool = True


def match_batches(
    batches: Iterator[pa.RecordBatch],
    read: BatchReader,
    selection: Selection,
    options: MatchOptions,
    reports: bool = True,
) -> Iterator[pa.RecordBatch]:
    """Match a task's events against one bundle; with `reports`, the last rows are the rejects."""
    return coalesced(_results(batches, read, selection, options, reports), RESULT_ROWS, RESULT_SIZE_BYTES)


def _results(
    batches: Iterator[pa.RecordBatch],
    read: BatchReader,
    selection: Selection,
    options: MatchOptions,
    reports: bool,
) -> Iterator[pa.RecordBatch]:
    rejects, notes, at_us, rows = Rejects(), set[str](), options.at_us, options.rows
    if at_us is None:
        if (head := next((batch for batch in batches if batch.num_rows), None)) is None:
            return
        at_us, batches = head.column(CLOCK)[0].as_py(), itertools.chain([head], batches)
    lenient = LenientMatcher(options.optional or {}, notes)
    matcher = _Matcher(lenient, selection, at_us, rejects, bool(options.describe))
    pieces = itertools.chain.from_iterable(
        map(matcher, prepared_events(read(batches, rejects), options, rejects, notes))
    )
    with options.forward(rejects) if options.forward else contextlib.nullcontext() as send:
        for engine, piece, matched in pieces:
            found, valid = _with_ids(matched, piece, rejects, options.needs_ids)
            if options.strict:
                _raise_first(rejects)
            if send is not None and len(sent := valid if options.forwards_all else np.unique(found.event)):
                send(Events(take_payload(piece.payload, sent), piece.ids.take(sent), piece.file))
            if options.describe is None:
                yield rows.of_matches(engine, found, {ID_COLUMN: piece.ids, **piece.kept})
            elif len((current := current_events(piece, found, valid))[0].ids):
                yield options.describe(*current)
            if reports and TALLY_COLUMN in rows.schema.names:
                yield rows.of_columns({TALLY_COLUMN: pa.array([len(piece.ids)])})
    if options.strict:
        _raise_first(rejects)
    if reports:
        if options.reporter is not None:
            options.reporter.report(notes)
        if REJECT_COLUMN in rows.schema.names:
            yield rows.of_columns({REJECT_COLUMN: pa.array(rejects.lines(), pa.string())})


class _Matcher:
    """In a keyed job, it divides events by their matches, which may be far more than the result's rows."""

    def __init__(
        self,
        matcher: LenientMatcher,
        selection: Selection,
        at_us: int | EventClock,
        rejects: Rejects,
        is_keyed: bool,
    ) -> None:
        self._matcher, self._selection, self._at_us, self._is_keyed = matcher, selection, at_us, is_keyed
        self._rejects, self._size = rejects, FIRST_PIECE_EVENTS

    def __call__(self, events: Events) -> Iterator[tuple[PartsEngine, Events, BatchMatches]]:
        engine, first = engine_of(self._selection), 0
        if not self._is_keyed:
            yield engine, events, self._admitted(engine, events.payload, self._match(engine, events.payload))
            return
        while count := min(self._size, len(events.ids) - first):
            payload, ids = slice_payload(events.payload, first, first + count), events.ids.slice(first, count)
            try:
                matched = self._match(engine, payload, GROWTH * PIECE_MATCHES if count > 1 else None)
            except LimitError:
                if count == 1:
                    raise
                self._size = max(count // GROWTH, 1)
                continue
            payload, found = self._matcher.repaired(payload, matched)
            in_part = {at: error for at, error in matched.refused.items() if at not in found.refused}
            self._rejects.add_events(events.file, in_part, ids)
            kept = {name: values.slice(first, count) for name, values in events.kept.items()}
            yield engine, Events(payload, ids, events.file, kept=kept), self._admitted(engine, payload, found)
            self._size = min(1 + count * PIECE_MATCHES // (len(found.row) + 1), GROWTH * self._size)
            first += count

    def _match(self, engine: PartsEngine, payload: Payload, matches_max: int | None = None) -> BatchMatches:
        at_us = None if isinstance(self._at_us, EventClock) else self._at_us
        return self._matcher.match(engine, payload, at_us, matches_max)

    def _admitted(self, engine: PartsEngine, payload: Payload, found: BatchMatches) -> BatchMatches:
        return self._at_us.admit(engine, payload, found) if isinstance(self._at_us, EventClock) else found


def prepared_events(
    read: Iterable[Events], options: MatchOptions, rejects: Rejects, notes: set[str]
) -> Iterator[Events]:
    """Open the envelopes of some events, convert their values, and yield their `_pieces`."""
    for events in read:
        if options.envelope is None:
            note_unopened(events, notes)
        elif options.envelope != "none":
            events = opened(events, options.envelope, rejects, notes)
        yield from _pieces(events if options.values is None else converted(events, options.values), options)


def _pieces(events: Events, options: MatchOptions) -> Iterator[Events]:
    """Split events for the engine. The ids and `kept` of a piece are as the result has them."""
    columns = kept_values(events, options.keep or {})
    if events.entries is not None:
        columns[ENTRY_COLUMN] = events.entries
    schema = options.rows.schema
    id_type = schema.field(ID_COLUMN).type if ID_COLUMN in schema.names else events.ids.type
    for first, payload in pieces_of(without_members(events.payload, options.drop), EVENTS_PER_CALL_MAX):
        if count := payload.header["event_count"]:
            kept = {name: values.slice(first, count) for name, values in columns.items()}
            yield Events(payload, _typed(events.ids.slice(first, count), id_type), events.file, kept=kept)


def _with_ids(
    found: BatchMatches, events: Events, rejects: Rejects, needs_ids: bool
) -> tuple[BatchMatches, I8]:
    """Add invalid events and those without an id to `rejects`; return the others' matches and positions."""
    ids, is_valid = events.ids, np.ones(len(events.ids), np.bool_)
    rejects.add_events(events.file, found.refused, ids)
    if needs_ids and ids.null_count:
        if count := ids.null_count - sum(not ids[at].is_valid for at in found.refused):
            rejects.add(events.file, NO_ID, count, None, f"null, absent or not convertible to {ids.type}")
        is_valid = ids.is_valid().to_numpy(zero_copy_only=False)
        found = found.where(is_valid[found.event])
    is_valid[list(found.refused)] = False
    return found, np.flatnonzero(is_valid)


def _raise_first(rejects: Rejects) -> None:
    if records := rejects.records():
        raise EventError(
            f"a strict job has rejected input: {records[0]['reason']}",
            seen=", ".join(
                f"{key} {records[0][key]!r}" for key in ("first", "seen", "file") if records[0][key]
            ).removeprefix("seen "),
            remedy="Correct the input. To match the rest, pass strict=False, or leave out --strict. "
            "`match_events` returns the rejects as rows.",
        )


def _typed(ids: pa.Array, id_type: pa.DataType) -> pa.Array:
    """Cast ids; those that do not fit become null."""
    try:
        return ids.cast(id_type)
    except pa.ArrowInvalid, pa.ArrowNotImplementedError:
        if len(ids) <= 1:
            return pa.nulls(len(ids), id_type)
    return pa.concat_arrays([_typed(ids.slice(at, 1), id_type) for at in range(len(ids))])
