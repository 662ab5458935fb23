"""Finds the present state of the rules that a decision concerns, and tests their `clear_when`."""

import functools
import weakref
import zlib
from collections.abc import Callable
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.alerts.columns import Mask, handle_of
from pubsub_cluster.alerts.history import Question, answer_paused
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.meaning import meaning_of
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.pipeline.directory import NO_ROW, REMOVED, UNCONDITIONAL, Directory
from pubsub_cluster.pipeline.keyed.event_rows import DOCUMENT, HEADER, from_documents
from pubsub_cluster.pipeline.matching.conditions import CONDITIONS_KEPT, compile_ending, ending_of
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.pipeline.matching.invalid_values import INVALID
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.shm.catalogue.readings import Readings
from pubsub_cluster.system.memory import untouched_zeros

Values = Callable[[int, int], FlatEvent | None]
_meanings = weakref.WeakKeyDictionary[object, U4]()  # by part, for as long as an executor keeps it


class Found(NamedTuple):
    """Some rules; see `BatchMatches` and `Directory`. One that is not active cannot match now."""

    part: I4
    row: I4
    handle: I8
    checksum: U4
    owner: U4
    status: I4
    recovery: I4
    is_active: Mask


class Lookup:
    """The rules of one micro-batch, in a task. `at_us` is as for `PartsEngine.match`."""

    def __init__(self, engine: PartsEngine, limits: Limits, at_us: int | None) -> None:
        self.engine, self._at_us = engine, at_us
        self._directories: list[Directory] = [one.directory for one in engine.parts if one.directory]
        self._readings, self._has_invalid = [Readings() for _ in engine.parts], False
        self._ending = functools.lru_cache(CONDITIONS_KEPT)(functools.partial(ending_of, engine))
        self._compiled = functools.lru_cache(CONDITIONS_KEPT)(
            lambda condition, part: compile_ending(condition, engine.parts[part].schema, limits)[0]
        )

    def names(self, part: I4, row: I4) -> U8:
        """Return the name of each row."""
        names = np.empty(len(row), np.uint64)
        for number, directory in enumerate(self._directories):
            names[part == number] = directory.name[row[part == number]]
        return names

    def find(self, names: U8) -> Found:
        """Return the rules with these names. An unknown one counts as removed."""
        found = Found._make(
            np.zeros(len(names), kind) for kind in ("i4", "i4", "i8", "u4", "u4", "i4", "i4", "?")
        )
        found.status[:] = REMOVED
        for number, (part, directory) in enumerate(zip(self.engine.parts, self._directories, strict=True)):
            at = np.flatnonzero((rows := directory.rows_of(names)) != NO_ROW)
            found.part[at], found.row[at] = number, (rows := rows[at])  # a newer layer comes later
            found.handle[at] = self.engine.live_handles(number, rows)
            found.checksum[at], found.status[at] = directory.checksum[rows], directory.status[rows]
            found.owner[at], found.recovery[at] = directory.owner[rows], directory.recovery[rows]
            found.is_active[at] = part.is_visible(rows, self._at_us)
        found.is_active[found.status < UNCONDITIONAL] = False
        return found

    def meanings(self, rules: Found, chosen: I8) -> U4:
        """Return the checksums of some active rules that stay the same for another spelling."""
        found = np.empty(len(chosen), np.uint32)
        for number, part in enumerate(self.engine.parts):
            if (known := _meanings.get(part)) is None:
                known = _meanings[part] = untouched_zeros(max(part.counts.rows, 1), np.uint32)
            rows = rules.row[chosen[is_own := rules.part[chosen] == number]]
            for row in rows[known[rows] == 0].tolist():
                known[row] = zlib.crc32(meaning_of(part.catalogue.normal_form(row))) or 1
            found[is_own] = known[rows]
        return found

    def values_of(self, events: pa.RecordBatch) -> Values:
        """Return a function that decodes one of some events for the rules of a part; None for a deletion."""
        self._has_invalid = bool(pc.any(pc.match_substring(events[DOCUMENT], INVALID)).as_py())

        @functools.lru_cache(CONDITIONS_KEPT)
        def values(part: int, event: int) -> FlatEvent | None:
            if not events[DOCUMENT][event].is_valid:
                return None
            own = self.engine.parts[part]
            payload = own.as_seen(from_documents(events.select([DOCUMENT, HEADER])[event : event + 1]))
            return next(exact_values(*payload[:2], [0], own.schema))

        return values

    def may_have_gaps(self, rules: Found, chosen: I8, values: Values, events: list[int]) -> bool:
        """Return False if some events have no gap for any of the chosen rules."""
        return self._has_invalid or any(
            readings.may_lack(part.catalogue, rules.row[own], (values(number, at) or {} for at in events))
            for number, (part, readings) in enumerate(zip(self.engine.parts, self._readings, strict=True))
            if len(own := chosen[(rules.part[chosen] == number) & rules.is_active[chosen]])
        )

    def answer(self, questions: list[Question], rules: Found, values: Values) -> None:
        """Answer the questions of a decision, whose handles are indices into `rules`."""
        offsets: dict[tuple[bytes, int, int, int], int] = {}

        def first_satisfying(question: Question, condition: bytes) -> int:
            own, part = question.key_events, rules.part.item(handle_of(question.history.rule))
            if (name := (condition, part, own[question.start], question.stop)) not in offsets:
                holds = self._compiled(condition, part)
                misses = ((at, values(part, own[at])) for at in range(question.start, question.stop))
                found = (at for at, event in misses if event is None or holds(event))
                offsets[name] = next(found, -1) - question.start
            return offsets[name]

        asked = np.unique(np.array([handle_of(one.history.rule) for one in questions], np.int64))
        # Unless the first miss of a run has a gap, it ends the match, and the others need not be decoded.
        misses = sorted({one.key_events[one.start] for one in questions})
        with_gaps = self.may_have_gaps(rules, asked[rules.status[asked] == UNCONDITIONAL], values, misses)
        # By its own time, an event after a rule's validity has no match even if it satisfies the rule.
        has_windows = [self._at_us is None and part.counts.windows > 0 for part in self.engine.parts]
        paused = []
        for question in sorted(questions, key=lambda one: one.key_events[one.start]):  # to decode events once
            part = rules.part.item(rule := handle_of(question.history.rule))
            if not rules.is_active[rule]:
                paused.append(question)
            elif has_windows[part] and rules.recovery[rule] >= 0:
                recovery = self._directories[part].condition(rules.recovery.item(rule))
                question.answer_clear_when(first_satisfying(question, recovery))
            elif (number := rules.status.item(rule)) >= 0:
                question.answer_clear_when(
                    first_satisfying(question, self._directories[part].condition(number))
                )
            elif with_gaps:
                ending = self._ending(part, rules.row.item(rule))
                question.answer_clear_when(first_satisfying(question, ending))
        for question in answer_paused(paused):
            if (number := rules.recovery.item(rule := handle_of(question.history.rule))) >= 0:
                recovery = self._directories[rules.part.item(rule)].condition(number)
                question.answer_clear_when(first_satisfying(question, recovery))
