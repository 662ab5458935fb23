"""Runs the workers' matching engine in a Python worker of Spark, over the parts of a layout.

Parts are memory-mapped files, so the workers of a host share one copy. A broadcast variable would be
unpickled into each worker. Engines are cached across tasks, so a task only carries a `Selection` that names
its parts.
"""

import os
import time
import weakref
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.pipeline.directory import Directory, map_directory
from pubsub_cluster.pipeline.layers import is_live
from pubsub_cluster.pipeline.matching.column_types import time_zone
from pubsub_cluster.pipeline.matching.local_times import LOCAL_TIMES_FACT, with_offsets
from pubsub_cluster.pipeline.storage.cache import HOLD_FILE
from pubsub_cluster.pipeline.storage.shipping import Selection, received
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import pieces_of
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import distant_share, expired_share, last_expiry_us
from pubsub_cluster.shm.catalogue.rows import is_visible
from pubsub_cluster.shm.index.layout import LayoutView
from pubsub_cluster.storage.holds import hold
from pubsub_cluster.storage.layout_folder import LayoutGeneration, MappedPart, map_part
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.policy import BUILD_S_PER_ROW, BuildPolicy, calls_per_sample
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.matching.visibility import Visibility
from pubsub_cluster.workers.matching.visible import BatchRun

EVENTS_PER_CALL_MAX = 16_384
"""Larger batches are no faster, and a call holds its events and matches in memory together."""

TRIAL_EVENTS = 1_000
"""The first large batch is matched in pieces of this size, so that a poor layout is replaced within it."""

ENGINES_KEPT = 2
"""Engines cached per worker, for jobs with different layout folders that run side by side."""

LIMITS = Limits(events_per_batch_max=EVENTS_PER_CALL_MAX, batch_size_bytes_max=1 << 40)
GENERATION = 1
EXPIRED_SHARE_MIN = 0.5
"""From here on a worker's own layout is smaller than what it leaves out of the shared one."""
FITTING_S_PER_ROW = 10 * BUILD_S_PER_ROW
"""A high guess, because every worker repeats the build and a short job cannot earn it back."""
FITTED_ITEMS_MAX = 1_000_000
"""Literals and constants of all of a worker's parts. Beyond this, a copy per worker takes too much memory."""


class BatchMatches(NamedTuple):
    """The matches of a batch of events.

    Attributes
    ----------
    event : int64[m]
        Positions, ascending.
    part : int32[m]
        Index into `PartsEngine.parts`.
    row : int32[m]
        Catalogue row in that part.
    handle : int64[m]
        By event, ascending.
    refused : dict of int to PubSubError
        Errors of invalid events, by position.
    """

    event: npt.NDArray[np.int64]
    part: npt.NDArray[np.int32]
    row: npt.NDArray[np.int32]
    handle: npt.NDArray[np.int64]
    refused: dict[int, PubSubError]

    def where(self, chosen: npt.NDArray[Any]) -> BatchMatches:
        """Return the matches that a mask or an array of indices selects."""
        return BatchMatches(
            self.event[chosen], self.part[chosen], self.row[chosen], self.handle[chosen], self.refused
        )


def rows_using(catalogue: CatalogueReader, predicates: npt.ArrayLike) -> npt.NDArray[np.intp]:
    """Return the rows of a mapped part whose expression has one of these predicates, ascending."""
    columns = catalogue.columns
    literals = np.flatnonzero(np.isin(columns.literal >> 1, predicates))  # a program's operators are negative
    first_literals = columns.literal_start[columns.clause_start >> 1]
    return np.unique(np.searchsorted(first_literals, literals, "right") - 1)


class _Place(NamedTuple):
    """Where a part is among the layers."""

    layer: int = 0
    handle_offset: int = 0
    newer: Sequence[Directory | None] = ()


class PartsEngine:
    """Matches batches against parts of one generation; one thread at a time.

    Raises `StoreError` if one of the parts `part_idx` cannot be mapped.
    """

    def __init__(self, generation: LayoutGeneration, part_idx: tuple[int, ...]) -> None:
        paths = generation.paths
        self.schema = generation.schema
        mapped = [map_part(paths[idx]) for idx in part_idx]
        item_count = sum(one.catalogue.capacity.literals + one.catalogue.capacity.constants for one in mapped)
        follows_events = bool(generation.facts.get("untuned")) and item_count <= FITTED_ITEMS_MAX
        self._is_on_trial = follows_events
        directories = (map_directory(paths[idx]) for idx in part_idx)
        self.parts = [
            _Part(*one, generation, follows_events) for one in zip(mapped, directories, strict=True)
        ]
        self.places, self._own_parts = [_Place()] * len(mapped), self.parts
        self._deltas: dict[Selection, PartsEngine] = {}

    def stack(self, selection: Selection) -> None:
        """Put the newer layers of a selection above this engine's own parts, instead of any earlier ones."""
        self._deltas = {one: self._deltas.get(one) or _opened(one) for one, _ in selection.deltas}
        layers = [
            (self._own_parts, 0),
            *[(self._deltas[one].parts, offset) for one, offset in selection.deltas],
        ]
        self.parts, self.places = [], []
        for at, (parts, offset) in enumerate(layers if selection.matches_deltas else layers[:1]):
            self.parts += parts
            self.places += [
                _Place(at, offset, [one.directory for newer, _ in layers[at + 1 :] for one in newer])
            ] * len(parts)

    def live_handles(self, part: int, rows: npt.NDArray[Any]) -> npt.NDArray[np.int64]:
        """Return the handle of each row of a part, or 0 if a newer layer has its id."""
        own, place = self.parts[part], self.places[part]
        handles: npt.NDArray[np.int64] = (
            own.catalogue.columns.handle[rows].astype(np.int64) + place.handle_offset
        )
        return handles * is_live(rows, own.directory, place.newer) if place.newer else handles

    def _live(self, part: int, found: BatchMatches) -> BatchMatches:
        if not self._deltas:
            return found
        handles = self.live_handles(part, found.row)
        return found._replace(handle=handles).where(handles != 0)

    def match(self, events: Payload, at_us: int | None, matches_max: int | None = None) -> BatchMatches:
        """Match events.

        Parameters
        ----------
        events : Payload
            At most `EVENTS_PER_CALL_MAX`.
        at_us : int or None
            Time at which validity windows are evaluated. With None they are ignored; see `is_valid`.
        matches_max : int, optional
            Raise `LimitError` if a part has more, before they take much memory.
        """
        slices = [(0, events)]
        if self._is_on_trial and events.header["event_count"] > TRIAL_EVENTS:
            self._is_on_trial, slices = False, list(pieces_of(events, TRIAL_EVENTS))
        pieces = [
            self._live(number, part.match(some, first, at_us, number, matches_max))
            for number, part in enumerate(self.parts)
            for first, some in slices
        ]
        if len(pieces) == 1:
            return pieces[0]
        if not pieces:
            none4 = np.zeros(0, np.int32)
            return BatchMatches(np.zeros(0, np.int64), none4, none4, np.zeros(0, np.int64), {})
        event, part_of, row, handle = (np.concatenate([piece[at] for piece in pieces]) for at in range(4))
        order = np.lexsort((handle, event))
        refused = {at: error for piece in pieces[::-1] for at, error in piece.refused.items()}
        return BatchMatches(event[order], part_of[order], row[order], handle[order], refused)

    @property
    def has_windows(self) -> bool:
        """Whether any rule has a validity window."""
        return any(part.counts.windows for part in self.parts)

    def is_valid(self, found: BatchMatches, times_us: npt.NDArray[np.int64]) -> npt.NDArray[np.bool_]:
        """Return which matches are within the windows of their rules, given the time of each event."""
        is_valid = np.ones(len(found.row), np.bool_)
        for number, part in enumerate(self.parts):
            if part.counts.windows:
                own = found.part == number
                is_valid[own] = part.is_visible(found.row[own], times_us[found.event[own]])
        return is_valid

    def texts(self, found: BatchMatches, label: str) -> Any:
        """Return the ids (`label` is "id") or owners ("owner") of matches, as an Arrow array of text."""
        return self.by_part(found, lambda number, rows: self.parts[number].texts(rows, label))

    def by_part(self, found: BatchMatches, read: Callable[[int, npt.NDArray[np.int32]], pa.Array]) -> Any:
        """Return a value for each match; `read` gets the number of each part, and its rows."""
        pieces = [read(number, found.row[found.part == number]) for number in range(len(self.parts))]
        if len(pieces) == 1:
            return pieces[0]
        order = np.empty(len(found.row), np.int64)
        order[np.argsort(found.part, kind="stable")] = np.arange(len(found.row))
        return pa.concat_arrays(pieces).take(pa.array(order))

    def warm_up(self) -> None:
        """Load every kernel that `match` calls."""
        for part in self.parts[:1]:
            part.engine.warm_up()
            part.visibility.warm_up()


class _Part:
    """A mapped part with its engine."""

    def __init__(
        self,
        mapped: MappedPart,
        directory: Directory | None,
        generation: LayoutGeneration,
        follows_events: bool,
    ) -> None:
        self.catalogue, self.directory, self.schema = (
            mapped.catalogue,
            directory,
            (schema := generation.schema),
        )
        self._local_times = generation.facts.get(LOCAL_TIMES_FACT)
        layout = mapped.layout
        if layout is None:
            layout = build_layout(self.catalogue, self.catalogue.capacity, 0, None, GENERATION)
        self._attached = layout
        self._fitted = FittedLayout(self.catalogue, layout, PayloadSample(schema, LIMITS), follows_events)
        self.counts = layout.counts
        self.version = layout.version
        self.engine = MatchEngine(mapped.catalogue, schema, LIMITS)
        self.engine.attach_layout(GENERATION, layout)
        self.visibility = Visibility(mapped.catalogue)
        names = [self.catalogue.owner_name(idx) for idx in range(self.catalogue.capacity.owners)]
        self._owners = pa.array([*names, None], pa.string())

    def as_seen(self, events: Payload) -> Payload:
        """Return events as this part's rules and their endings must see them."""
        zone, *names = self._local_times or [None]
        return with_offsets(time_zone(zone), set(names), self.schema, LIMITS, events) if zone else events

    def is_visible(
        self, rows: npt.NDArray[np.int32], at_us: int | npt.NDArray[np.int64] | None
    ) -> npt.NDArray[np.bool_]:
        """Return which rows can match at a time, at one for each, or with None at some time."""
        windows, at_us = (0, 0) if at_us is None else (self.counts.windows, at_us)
        return is_visible(self.catalogue.columns, rows, windows, self.version, at_us)

    def texts(self, rows: npt.NDArray[np.int32], label: str) -> Any:
        """Return the ids or owners of rows."""
        if label == "owner":
            owners = self.catalogue.columns.owner[rows]
            return self._owners.take(pa.array(np.where(owners < 0, len(self._owners) - 1, owners)))
        offsets, text = self.catalogue.subscription_ids(rows)
        buffers = pa.py_buffer(offsets.tobytes()), pa.py_buffer(text)
        return pa.LargeStringArray.from_buffers(len(rows), *buffers).cast(pa.string())

    def match(
        self, events: Payload, first: int, at_us: int | None, number: int, matches_max: int | None
    ) -> BatchMatches:
        """Match events numbered from `first`; `number` is that of this part."""
        events = self.as_seen(events)
        if (layout := self._fitted.layout_for(events, at_us)) is not self._attached:
            self.engine.attach_layout(GENERATION, layout)
            self._attached = layout
        counts = self.counts._replace(windows=0) if at_us is None else self.counts
        run = BatchRun(self.engine, self.visibility, events, GENERATION, counts, self.version, at_us or 0)
        batch = run.read()
        refused: dict[int, PubSubError] = {
            first + at: error for at, error in (batch.refused | events.refused).items()
        }
        started_s, count = time.thread_time(), batch.event_count
        offsets, rows, _ = run.match(batch, matches_max)
        if matches_max is not None and len(rows) > matches_max:
            raise too_many_matches(len(rows), matches_max)
        self._fitted.policy.timed(count, time.thread_time() - started_s, 0.0)
        event = np.repeat(np.arange(first, first + count), np.diff(offsets))
        rows = rows.copy()  # the engine's own memory
        handle = self.catalogue.columns.handle[rows].astype(np.int64)
        return BatchMatches(event, np.full(len(rows), number, np.int32), rows, handle, refused)


_engines: OrderedDict[Selection, PartsEngine] = OrderedDict()


def engine_of(selection: Selection) -> PartsEngine:
    """Return the engine of a selection in this process, mapped at its first use."""
    base = selection._replace(deltas=(), matches_deltas=True)
    if base not in _engines:
        # A bundle is sized to fill the memory, so other parts and generations of its folder must go first.
        for known in [known for known in _engines if known.root == base.root]:
            del _engines[known]
        if len(_engines) >= ENGINES_KEPT:
            _engines.popitem(last=False)
        _engines[base] = _opened(base)
    _engines.move_to_end(base)
    _engines[base].stack(selection)
    return _engines[base]


def _opened(selection: Selection) -> PartsEngine:
    with received(selection) as generation:
        engine = PartsEngine(generation, selection.parts)
        # Otherwise a few small layers would push the base out of the host's cache.
        if selection.shipment is not None:
            weakref.finalize(engine, os.close, hold(generation.folder.parent / HOLD_FILE))
    return engine


class FittedLayout:
    """Chooses the layout for each batch of one part: a new one if the stored one fits the job badly.

    The `stored` layout has all rows, because a job may ask for any time. With `follows_events`, it also
    builds for the sake of the events, which it collects in `sample`, and not only to leave out rows that are
    not valid. The caller reports matching times to `policy`.
    """

    def __init__(
        self, catalogue: CatalogueReader, stored: LayoutView, sample: PayloadSample, follows_events: bool
    ) -> None:
        row_s = FITTING_S_PER_ROW if follows_events else BUILD_S_PER_ROW
        self.policy = BuildPolicy(build_cpu_s=row_s * stored.counts.rows)
        self._catalogue, self._stored, self._sample = catalogue, stored, sample
        self._follows_events = follows_events
        self._layout = stored
        self._since_us = INT64_MIN  # the layout lacks the rows that had expired by then
        self._call_count = 0

    def layout_for(self, events: Payload, at_us: int | None) -> LayoutView:
        """Return a layout that is complete at `at_us`, or with None at any time; usually the last one."""
        policy, sample = self.policy, self._sample
        # A build for the earliest time leaves out no row: none has expired, and it has no horizon.
        at_us, last_us = (INT64_MIN, INT64_MAX - 1) if at_us is None else (at_us, at_us)
        if at_us < self._since_us or (
            last_us >= self._layout.complete_until_us and self._layout is not self._stored
        ):
            (policy.looked_back if at_us < self._since_us else policy.reached_horizon)()
            self._layout, self._since_us = self._stored, INT64_MIN
            policy.built(0, self._stored.counts.rows, policy.build_cpu_s)
        self._call_count += 1
        if self._follows_events and self._call_count % calls_per_sample(sample.taken_count) == 0:
            policy.sample_count += sample.add(events.header, events.buffers)
        if policy.reason_in_process(0, lambda: self._invalid_share(at_us)):
            sample.add(events.header, events.buffers)
            self._build(at_us)
        return self._layout

    def _invalid_share(self, at_us: int) -> float:
        share = expired_share(self._catalogue.columns, self._stored.counts, self._since_us, at_us)
        if self._layout is self._stored:
            share += distant_share(
                self._catalogue.columns, self._stored.counts, self.policy.horizon_us(at_us)
            )
        return share if share > EXPIRED_SHARE_MIN else 0.0

    def _build(self, at_us: int) -> None:
        started_s, catalogue, counts = time.thread_time(), self._catalogue, self._stored.counts
        events = self._sample.decoded(catalogue, counts)
        layout = build_layout(
            catalogue,
            counts,
            self._stored.version,
            events,
            GENERATION,
            1,
            now_us=at_us,
            horizon_us=self.policy.horizon_us(at_us),
        )
        self._layout, self._since_us = layout, last_expiry_us(catalogue.columns, counts.windows, at_us)
        self.policy.built(self.policy.sample_count, counts.rows, time.thread_time() - started_s)
