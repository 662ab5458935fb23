"""Confines an invalid value in a table's column to the rules that name this column.

The engine refuses a whole event. But most columns are read only for the sake of some rule, and adding that
rule must not take matches from the others. So a refused event is matched again without such values.
"""

import zlib
from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.language.events import event_reader
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.pipeline.matching.engine import LIMITS, BatchMatches, PartsEngine, rows_using
from pubsub_cluster.pipeline.matching.events import decoded_events, encoded_events
from pubsub_cluster.protocol.batch.datetimes import time_kinds
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.shm.catalogue.codec import further_attributes

INVALID = "__psc_invalid"
"""In a `LenientMatcher.repaired` event, this attribute has the `checksum_of` each column that was invalid."""


def checksum_of(column: str) -> int:
    """Return a number for a name, which a rule on any attribute would find if it were text."""
    return zlib.crc32(column.encode())


class LenientMatcher:
    """Matches the batches of one task.

    `optional` is from `Needs.optional`. `notes` gets a warning for each column in which a rule on any
    attribute has skipped something.
    """

    def __init__(self, optional: Mapping[str, bool], notes: set[str]) -> None:
        self._optional, self._notes = optional, notes
        self._reader = event_reader(EMPTY_SCHEMA, LIMITS)  # the schema declares no optional column
        self._naming: dict[str, npt.NDArray[np.int64]] = {}
        self._repaired: dict[int, dict[str, Any]] = {}  # the latest events that lose only some columns

    def match(
        self, engine: PartsEngine, payload: Payload, at_us: int | None, matches_max: int | None = None
    ) -> BatchMatches:
        """Like `PartsEngine.match`. An event that is refused for some rules has the matches of the others."""
        found, self._repaired = engine.match(payload, at_us, matches_max), {}
        if not found.refused or not self._optional:
            return found
        events, invalid = [], {}
        for at, event in decoded_events(payload, sorted(found.refused)):
            if errors := self._remove_invalid(event):
                events.append(event)
                invalid[at] = errors
        if not events:
            return found
        again = engine.match(encoded_events(events, time_kinds(payload.header)), at_us)
        refused, is_kept = dict(found.refused), np.ones(len(again.event), np.bool_)
        bounds = np.searchsorted(again.event, np.arange(len(events) + 1)).tolist()
        for number, (at, errors) in enumerate(invalid.items()):
            own = slice(bounds[number], bounds[number + 1])
            for name, error in errors.items():
                is_kept[own] &= ~np.isin(again.handle[own], self._handles_naming(engine, name))
                if not self._optional[name]:
                    self._notes.add(_skipped(name, error))
            if number not in again.refused:
                valid = {name: one for name, one in events[number].items() if name not in errors}
                self._repaired[at] = valid | {INVALID: list(map(checksum_of, errors))}
            named = (error for name, error in errors.items() if self._optional[name])
            if (reason := again.refused.get(number) or next(named, None)) is None:
                del refused[at]
            else:
                refused[at] = reason
        again = again._replace(event=np.array(list(invalid))[again.event]).where(is_kept)
        place, part, row, handle = (np.concatenate([found[at], again[at]]) for at in range(4))
        return BatchMatches(place, part, row, handle, refused).where(np.argsort(place, kind="stable"))

    def repaired(self, payload: Payload, found: BatchMatches) -> tuple[Payload, BatchMatches]:
        """Take the latest call's invalid columns out of its events, which are then no longer refused."""
        if not self._repaired:
            return payload, found
        places = range(payload.header["event_count"])
        valid = (
            dict(decoded_events(payload, [at for at in places if at not in found.refused])) | self._repaired
        )
        refused = {at: error for at, error in found.refused.items() if at not in valid}
        events = [valid.get(at, {}) for at in places]
        return encoded_events(events, time_kinds(payload.header)), found._replace(refused=refused)

    def _remove_invalid(self, event: dict[str, Any]) -> dict[str, PubSubError]:
        """Remove what is invalid in the optional columns, and return the error of each such column."""
        errors: dict[str, PubSubError] = {}
        for name in [name for name in event if name in self._optional]:
            if (error := self._error(name, event[name])) is not None:
                errors[name] = error
                event[name] = self._valid_part(name, event[name], LIMITS.nesting_depth_max - 1)
                if event[name] is None or self._error(name, event[name]):  # it has too many values
                    del event[name]
        return errors

    def _valid_part(self, name: str, value: Any, depth_left: int) -> Any:
        if isinstance(value, dict | list) and not depth_left:
            return None
        if isinstance(value, list):
            return [self._valid_part(name, item, depth_left - 1) for item in value]
        if isinstance(value, dict):
            keys = [key for key in value if self._error(key, None) is None]
            return {key: self._valid_part(f"{name}.{key}", value[key], depth_left - 1) for key in keys}
        return None if self._error(name, value) else value

    def _error(self, name: str, value: Any) -> EventError | None:
        try:
            self._reader.flatten({name: value})
        except EventError as error:
            return error
        return None

    def _handles_naming(self, engine: PartsEngine, column: str) -> npt.NDArray[np.int64]:
        """Return the handles of the rules that name a column, or something inside or around it."""
        if column not in self._naming:
            handles = [np.zeros(0, np.int64)]
            for number, catalogue in enumerate(part.catalogue for part in engine.parts):
                names = map(catalogue.attribute_name, range(catalogue.capacity.attributes))
                near = [at for at, name in enumerate(names) if _overlap(name, column)]
                table = catalogue.columns
                is_near = np.isin(table.predicate_attribute, near) | np.isin(table.predicate_other, near)
                phrases, further = further_attributes(table, np.arange(len(is_near)))
                is_near[phrases[np.isin(further, near)]] = True
                handles.append(engine.live_handles(number, rows_using(catalogue, np.flatnonzero(is_near))))
            self._naming[column] = np.concatenate(handles)
        return self._naming[column]


def _overlap(one: str, other: str) -> bool:
    return f"{one}.".startswith(f"{other}.") or other.startswith(f"{one}.")


def _skipped(column: str, error: PubSubError) -> str:
    # The error may name a key of a map, of which there can be any number.
    condition = error.condition.replace(repr(error.fields.get("attribute")), repr(column))
    return (
        f"Rules on any attribute, such as searches without fields, skipped invalid values in the column "
        f"{column!r}: {condition}. If the column is not meant for them, exclude it with `drop` (--drop)."
    )
