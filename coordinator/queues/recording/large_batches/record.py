"""Builds a large batch's record in steps. A bucket has some events, or some owners of one event."""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.grouping import lengths_of
from pubsub_cluster.coordinator.queues.backlog.chunks import Chunk
from pubsub_cluster.coordinator.queues.backlog.stored import StoredShare
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from pubsub_cluster.coordinator.queues.recording.large_batches.budget import Budget
from pubsub_cluster.coordinator.queues.recording.large_batches.deduplication import (
    INDEX_SIZE_BYTES,
    LargeBatchDeduplication,
    queue_counts_by_event,
)
from pubsub_cluster.coordinator.queues.routing.intake import (
    EVENT_BYTES_PER_MATCH,
    PLACES_PER_MATCH,
    Matched,
    QueueIntake,
    Reports,
    Routed,
    check_record_size,
    rows_per_copy,
    too_large,
)
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.shm.catalogue.rows import HANDLE_BITS
from pubsub_cluster.system.memory import untouched_zeros

PLACE_SIZE_BYTES = 12  # it is copied into the header, and that into SQLite


class _Piece(NamedTuple):
    """A bucket's matches for plain queues, and its reports with their indices among all reports."""

    plain: I8
    reports: Reports
    report_idx: I8


class LargeBatchRecord:
    """Call `plan`, then `build`.

    Attributes
    ----------
    counts : Counter of int
        After `plan`, the notifications of each queue.
    size_bytes_min : int
        After `plan`, a lower bound of the record's size.
    shares, left_out, report_offsets
        After `build`, as in `Routed`.
    """

    def __init__(
        self, matched: Matched, intake: QueueIntake, dedup: LargeBatchDeduplication, budget: Budget
    ) -> None:
        self._matched, self._intake, self._dedup, self._budget = matched, intake, dedup, budget
        self._pieces: Callable[[], Iterator[_Piece]] = lambda: iter(())
        self._shares: dict[int, StoredShare] = {}
        self._places: dict[int, bytearray] = {}  # none for a share that has just the record's first rows
        self._row_count = self.size_bytes_min = 0
        self.counts: Counter[int] = Counter()
        self.shares: list[StoredShare] = []
        self.left_out: list[StoredShare] = []
        self.report_offsets: I4 = np.zeros(0, np.int32)

    def plan(self) -> Steps[None]:
        """Find the reports and the buckets; raise `LimitError` if the record will be too large."""
        matched, matches, intake = self._matched, self._matched.matches, self._intake
        self._budget.take(2 * INDEX_SIZE_BYTES * len(matches.rows))  # the worker's result, and one order
        places = yield from queue_counts_by_event(matched, intake, filters=False)
        yield from self._dedup.decide()
        yield from self._divide(places)
        for piece in self._pieces():
            size_bytes, counts = intake.measure(matched, piece.plain, piece.reports)
            self.size_bytes_min += size_bytes
            self.counts.update(counts)
            yield None
        check_record_size(self.size_bytes_min)  # the whole size tells the publisher how far to split

    def _divide(self, places: I8) -> Steps[None]:
        matched, matches, dedup = self._matched, self._matched.matches, self._dedup
        plain_offsets = matches.offsets * places.any()
        weights = lengths_of(plain_offsets) + places // PLACES_PER_MATCH
        for some in buckets.ranges(len(dedup)):
            np.add.at(weights, dedup.take(some).place, 1)
            yield None
        weights += (weights > 0) * (1 + matched.size_bytes // EVENT_BYTES_PER_MATCH // len(weights))
        step = buckets.STEP_MATCHES
        for event in np.flatnonzero(weights >= 2 * step).tolist():  # each of its parts has a copy of it
            rows = rows_per_copy(len(matched.events_json([event])[0]))
            weights[event] = max(step, weights[event] * step // max(step, rows))
            yield None
        made, owners = buckets.Buckets(weights), matched.catalogue.columns.owner
        sorted_into, handles = partial(buckets.sorted_into, made), matched.catalogue.columns.handle

        def bucket_of(event: I8, rows: I4) -> I8:
            return made.of(event, owners.take(rows))

        def bucket_of_reports(at: I8) -> I8:
            reports = dedup.take(at)
            return bucket_of(reports.place, reports.row)

        of_reports = yield from sorted_into(len(dedup), bucket_of_reports)
        of_plain = None
        if made.splits_items:
            of_plain = yield from sorted_into(
                plain_offsets.item(-1), lambda at: bucket_of(matches.events_of(at), matches.rows[at])
            )

        def piece_of(bucket: buckets.Bucket) -> _Piece:
            if of_plain is None:
                plain = np.arange(plain_offsets[bucket.items.start], plain_offsets[bucket.items.stop])
            else:
                plain = of_plain.of(bucket)
            report_idx = of_reports.of(bucket)
            own = dedup.take(report_idx)
            order = ((own.event << HANDLE_BITS).view(np.uint64) | handles.take(own.row)).argsort(
                kind="stable"
            )
            return _Piece(plain, Reports._make(column[order] for column in own), report_idx[order])

        self._pieces = lambda: map(piece_of, made)

    def build(self, write: Callable[[Chunk], Steps[None]]) -> Steps[None]:
        """Make the shares, and pass each chunk to `write`."""
        matched, intake = self._matched, self._intake
        text_bytes: dict[str | None, int] = {}
        # Whose texts are too large must be known before the first chunk is written.
        for piece in self._pieces() if intake.has_personal_texts(matched) else ():
            yield from intake.route_some(matched, piece.plain, piece.reports, (), text_bytes)
            yield None
        excluded = too_large(text_bytes)
        self.report_offsets = untouched_zeros(max(len(self._dedup), 1), np.int32)
        for piece in self._pieces():
            routed = yield from intake.route_some(matched, piece.plain, piece.reports, excluded, {})
            yield None
            if routed is not None:
                yield from self._add(routed, piece)
                for chunk in routed.chunks:
                    yield from write(chunk)
        self._pieces = lambda: iter(())
        for share in self._shares.values():
            if share.count < self._row_count:
                yield from self._list_places(share)
                share.places = bytes(self._places.pop(share.queue))
            self.shares.append(share)
            yield None

    def _add(self, routed: Routed, piece: _Piece) -> Steps[None]:
        """Append a bucket's shares to those of the record."""
        shares, first = self._shares, self._row_count
        if len(piece.report_idx):
            numbers, at = np.unique(piece.reports.queue, return_inverse=True)
            before = np.array([shares[one].count if one in shares else 0 for one in numbers.tolist()])
            self.report_offsets[piece.report_idx] = before[at] + routed.report_offsets
        row_count = sum(chunk.row_count for chunk in routed.chunks)
        for part in routed.shares:
            if (share := shares.get(part.queue)) is None:
                share = shares[part.queue] = StoredShare(part.queue, 0, 0, None)
            if share.count < first or part.count < row_count:
                if share.queue not in self._places:
                    yield from self._list_places(share)
                self._budget.take(PLACE_SIZE_BYTES * part.count)
                if part.places is None:
                    places = np.arange(row_count, dtype=np.uint32)
                else:
                    places = np.frombuffer(part.places, np.uint32)
                self._places[share.queue] += (places + np.uint32(first)).tobytes()
            share.count += part.count
            share.size_bytes += part.size_bytes
            share.content_hash = (share.content_hash + part.content_hash) % 2**64
        self.left_out += [StoredShare(part.queue, part.count, 0, None) for part in routed.left_out]
        self._row_count += row_count

    def _list_places(self, share: StoredShare) -> Steps[None]:
        if share.queue not in self._places:
            self._budget.take(PLACE_SIZE_BYTES * share.count)
            self._places[share.queue] = bytearray()
            for places in buckets.ranges(share.count):
                self._places[share.queue] += places.astype(np.uint32).tobytes()
                yield None
