"""Matches log lines against rules, and yields the detections in the order of the lines.

Log events repeat themselves, so for Sigma rules the result is cached for each distinct *projection*: the
fields on which the matches depend (`projection`). Projections are extracted from the raw lines. Only unusual
lines and cache misses are decoded, and the misses of a block go to the engine as one batch. Attributes that
no candidate rule reads are therefore not validated.

The cache's keys are 16-byte digests. To bound its memory, it has two generations, and drops the older when
the newer is full. Other rules get whole events, because the engine reads their raw lines faster than they can
be projected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from hashlib import blake2b
from itertools import pairwise
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import EventError, LimitError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.file_matching.event_form import Event, EventForm
from pubsub_cluster.file_matching.projection import (
    Projection,
    SourceClass,
    lines_to_take_whole,
    roots_of,
    text_of,
)
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.readers.blocks import Block, OnBad, parse_line

if TYPE_CHECKING:
    from pubsub_cluster.workers.events.line_projector import LineProjector

REMEMBERED_MAX = 1 << 17
"""Cached projections per cache generation."""
DIGEST_SIZE_BYTES = 16


class Answer(NamedTuple):
    """The engine's result for a batch.

    Attributes
    ----------
    matches : sequence of sequence of int
        For each event the positions of the rules that hold, in any order.
    refused : mapping of int to PubSubError
        By index of the event.
    """

    matches: Sequence[Sequence[int]]
    refused: Mapping[int, PubSubError]


Matcher = Callable[[Any], Answer]
"""Matches a list of events or an Arrow table; positions are those of the rules that it was made with."""


class LineMatch(NamedTuple):
    """A line with detections.

    Attributes
    ----------
    line : int
        From 1.
    rules : tuple of int
        Positions of the rules that hold, ascending.
    """

    line: int
    rules: tuple[int, ...]


class LineCounts:
    """Counts of the lines read so far.

    Attributes
    ----------
    event_count, blank_count, bad_count : int
        Lines by kind; bad ones are no events.
    distinct_count : int
        Projections that went to the engine.
    """

    def __init__(self) -> None:
        self.event_count = 0
        self.blank_count = 0
        self.bad_count = 0
        self.distinct_count = 0


class _DecodedLine(NamedTuple):
    """A line that was decoded: its event, whether that has been made flat, its class, and its JSON."""

    event: Event
    is_flat: bool
    source: SourceClass
    text: bytes


class Detector:
    """Matches the lines of log files against rules.

    Parameters
    ----------
    expressions : sequence of Expression
        The rules, by position.
    match : Matcher
        An engine loaded with these rules.
    on_bad : callable
        Called for each invalid line.
    form : EventForm
        Prepares events for the rules.
    limits : Limits
        The engine's limits.
    decoded_max : int
        Events to decode in Python before loading the kernels, which takes longer than a small log.
    """

    def __init__(
        self,
        expressions: Sequence[Expression],
        match: Matcher,
        on_bad: OnBad,
        form: EventForm,
        limits: Limits = DEFAULT_LIMITS,
        decoded_max: int = 0,
    ) -> None:
        self.tally = LineCounts()
        self.takes_tables = form.takes_tables
        # A schema validates whole events.
        self._takes_whole = form.schema is not EMPTY_SCHEMA or not form.is_sigma
        self._projection = Projection(() if self._takes_whole else expressions, form.values, form.sources())
        special = form.special_names(self._projection.fields)
        self._roots = self._projection.roots.union(special, *map(roots_of, special))
        self._special = special
        self._decoded_max = decoded_max
        self._match = match
        self._on_bad = on_bad
        self._form = form
        self._limits = limits
        self._newer: dict[bytes, tuple[int, ...]] = {}
        self._older: dict[bytes, tuple[int, ...]] = {}
        self._lists: dict[tuple[int, ...], tuple[int, ...]] = {}
        self._line_projector: LineProjector[SourceClass] | None = None

    @property
    def _projector(self) -> LineProjector[SourceClass]:
        if self._line_projector is None:
            from pubsub_cluster.workers.events.line_projector import LineProjector  # imports Numba

            gates, fields = self._projection.gate_attributes, self._projection.fields
            self._line_projector = LineProjector(gates, fields, self._special, self._source_of, self._limits)
        return self._line_projector

    def matches_of(self, block: Block) -> Iterator[LineMatch]:
        """Return the lines of a block that some rule holds on, in order; every line is looked at."""
        return (LineMatch(block.numbers[i], rules) for i, rules in self.indexed_matches(block))

    def indexed_matches(self, block: Block) -> Iterator[tuple[int, tuple[int, ...]]]:
        """Like `matches_of`, by position in the block: the events of one envelope share a line."""
        if block.table is not None or self._takes_whole:
            return self._whole_matches(block)
        return self._projected_matches(block)

    def _whole_matches(self, block: Block) -> Iterator[tuple[int, tuple[int, ...]]]:
        idxs, events = self._events_of(block)
        if not idxs:
            return
        answer = self._answer(events)
        self.tally.event_count += len(idxs) - len(answer.refused)
        for i, error in sorted(answer.refused.items()):
            self._refuse(block, idxs[i], _line_error(events[i], error) if block.table is None else error)
        for i, rules in zip(idxs, answer.matches, strict=True):
            if rules:
                yield i, tuple(sorted(rules))

    def _events_of(self, block: Block) -> tuple[Sequence[int], Any]:
        """Return the positions of a block's events, and the events, decoded only if they must be renamed."""
        if block.table is not None:
            return range(len(block.numbers)), block.table
        if self.takes_tables:
            lines = {i: line for i, line in enumerate(block.lines) if line.strip()}
            self.tally.blank_count += len(block.lines) - len(lines)
            return list(lines), list(lines.values())
        events = {}
        for i, line in enumerate(block.lines):
            try:
                event = self._form.flat(line)
            except EventError as error:
                self._refuse(block, i, error)
                continue
            if event is None:
                self.tally.blank_count += 1
            else:
                events[i] = self._form.seen(event)
        return list(events), list(events.values())

    def _projected_matches(self, block: Block) -> Iterator[tuple[int, tuple[int, ...]]]:
        lines = list(block.lines)
        if self._projection.prepare(len(lines)):  # the cached digests are those of other fields
            self._line_projector, self._newer, self._older = None, {}, {}
        use_kernels = self.tally.event_count + len(lines) > self._decoded_max
        if use_kernels and not _lacks_kernels():
            sources, bounds, text = self._projector.project(lines)
            for i, source in enumerate(sources):
                if source is not None and not source.is_windows and self._form.may_have_object(lines[i]):
                    sources[i] = None
        else:
            sources, bounds, text = [None] * len(lines), [0] * (len(lines) + 1), b""
        keys: list[bytes | PubSubError | None] = [None] * len(lines)
        unusual: dict[int, _DecodedLine] = {}
        for i in [i for i, source in enumerate(sources) if source is None]:
            try:
                read = self._read(lines[i])
            except EventError as error:
                keys[i] = error
                continue
            if read is None:
                self.tally.blank_count += 1
            else:
                unusual[i], sources[i], lines[i] = read, read.source, read.text
        whole = lines_to_take_whole(lines, sources)
        fresh: dict[bytes, Event] = {}
        found: dict[bytes, tuple[int, ...]] = {}
        for i, (source, span) in enumerate(zip(sources, pairwise(bounds), strict=True)):
            if source is None:
                continue
            if source.candidates:
                try:
                    if i in whole or i in unusual:
                        read = unusual.get(i) or self._read(lines[i])
                        assert read is not None
                        keys[i] = self._key(read, i in whole, found, fresh)
                    else:
                        keys[i] = self._plain_key(text[span[0] : span[1]], found, fresh)
                except EventError as error:
                    keys[i] = error
                    continue
            self.tally.event_count += 1
        refused = self._ask(fresh, found)
        for i, key in enumerate(keys):
            if key is None:
                continue
            if isinstance(key, PubSubError):
                self._refuse(block, i, key)
            elif rules := found.get(key):
                yield i, rules
            elif key in refused:
                self.tally.event_count -= 1
                self._refuse(block, i, refused[key])

    def _source_of(self, line: bytes) -> SourceClass:
        """Return the class of a line that is an event."""
        read = self._read(line)
        assert read is not None
        return read.source

    def _read(self, line: bytes) -> _DecodedLine | None:
        """Decode a line; None for a blank one."""
        event = parse_line(line)
        if event is None:
            return None
        if (inner := self._form.unwrapped(event)) is not event:
            # Keywords are searched in the line, where an export escapes them a second time.
            event, line = inner, msgspec.json.encode(inner)
        is_flat = not self._roots.isdisjoint(event)
        if is_flat:
            event = self._form.flattened(event)
        gate_values = list(map(event.get, self._projection.gate_attributes))
        return _DecodedLine(event, is_flat, self._projection.class_of(gate_values), line)

    def _plain_key(
        self, text: bytes, found: dict[bytes, tuple[int, ...]], fresh: dict[bytes, Event]
    ) -> bytes:
        """Return the digest of a raw projection; add a cache hit to `found` and a miss to `fresh`."""
        key = blake2b(text, digest_size=DIGEST_SIZE_BYTES).digest()
        if not self._is_known(key, found, fresh):
            fresh[key] = self._form.seen(self._projector.event_of(text))
        return key

    def _key(
        self,
        read: _DecodedLine,
        is_whole: bool,
        found: dict[bytes, tuple[int, ...]],
        fresh: dict[bytes, Event],
    ) -> bytes:
        """Return the digest of the projection of an event that was decoded; as `_plain_key`.

        With `is_whole` all of the event counts.
        """
        event, is_flat, source, _ = read
        names: Sequence[str] = source.fields
        if is_whole:
            if not is_flat:
                event = self._form.flattened(event)
            names = list(event)
        values = list(map(event.get, names))
        # A list, so it differs from everything that the projector writes.
        text = text_of([names, values] if is_whole else values)
        key = blake2b(text, digest_size=DIGEST_SIZE_BYTES).digest()
        if not self._is_known(key, found, fresh):
            fresh[key] = self._form.seen(
                {name: value for name, value in zip(names, values, strict=True) if value is not None}
            )
        return key

    def _is_known(self, key: bytes, found: dict[bytes, tuple[int, ...]], fresh: dict[bytes, Event]) -> bool:
        """Return whether a projection was seen before, copying any cached matches to `found`."""
        if key in found or key in fresh:
            return True
        known = self._newer.get(key, self._older.get(key))
        if known is None:
            return False
        found[key] = known
        return True

    def _ask(
        self, fresh: dict[bytes, Event], found: dict[bytes, tuple[int, ...]]
    ) -> dict[bytes, PubSubError]:
        """Match projections that were never seen, into `found`; return those that the engine refuses."""
        self.tally.distinct_count += len(fresh)
        refused: dict[bytes, PubSubError] = {}
        keys, step = list(fresh), self._limits.events_per_batch_max
        for first in range(0, len(keys), step):
            some = keys[first : first + step]
            answer = self._answer([fresh[key] for key in some])
            for i, key in enumerate(some):
                if i in answer.refused:
                    refused[key] = answer.refused[i]
                    continue
                rules = tuple(sorted(answer.matches[i]))
                found[key] = self._lists.setdefault(rules, rules)
                self._remember(key, found[key])
        return refused

    def _answer(self, events: Any) -> Answer:
        """Match a batch, splitting it if it exceeds a limit."""
        try:
            return self._match(events)
        except LimitError as error:
            if len(events) == 1:
                return Answer([()], {0: error})
        middle = len(events) // 2
        parts = self._answer(events[:middle]), self._answer(events[middle:])
        refused = {**parts[0].refused, **{middle + i: error for i, error in parts[1].refused.items()}}
        return Answer([*parts[0].matches, *parts[1].matches], refused)

    def _remember(self, key: bytes, rules: tuple[int, ...]) -> None:
        if len(self._newer) >= REMEMBERED_MAX:
            self._older, self._newer = self._newer, {}
            self._lists.clear()
        self._newer[key] = rules

    def _refuse(self, block: Block, record_idx: int, error: PubSubError) -> None:
        self.tally.bad_count += 1
        self._on_bad(block.bad_line(record_idx, error))


def _line_error(event: Event | bytes, error: PubSubError) -> PubSubError:
    """Return the reader's own error for a malformed line, which has the better remedy; else `error`."""
    try:
        if isinstance(event, bytes):
            parse_line(event)
    except EventError as malformed:
        return malformed
    return error


def _lacks_kernels() -> bool:
    """Return whether another process still compiles those of `LineProjector`."""
    from pubsub_cluster.embedded.compiling import is_compiling  # imports Numba
    from pubsub_cluster.workers.precompile import run_line_kernels

    return is_compiling(run_line_kernels)
