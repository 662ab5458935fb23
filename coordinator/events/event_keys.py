"""Reads the keys and the order of a batch's events in steps, so that the loop goes on."""

import functools
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import tzinfo
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.alerts.attributes import values_of
from pubsub_cluster.alerts.keys import Spelling, event_keys
from pubsub_cluster.alerts.ordering import Positions, positions_of
from pubsub_cluster.base.arrays import U8
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.batch import Buffer
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import pieces_of
from pubsub_cluster.protocol.queues import Key

KEPT_HASHES_MAX = 1 << 20
STEP_KEYS = 1 << 16  # plain attributes in one turn of the loop
# A name with dots, or with positions, takes as long as so many of those in events of up to this size.
STEPS_WEIGHT, TREE_WEIGHT, WEIGHED_SIZE_BYTES = 6, 40, 1_024
POSITION_WEIGHT = 16
type _Reader[Result] = Callable[[Mapping[str, Any], Sequence[Buffer], Collection[int]], Result]


class BatchKeys(msgspec.Struct):
    """Does `event_keys` for one batch, and keeps the hashes of a few keys."""

    header: Mapping[str, Any]
    buffers: Sequence[Buffer]
    refused: Collection[int]
    known: dict[tuple[Key, Spelling], U8] = {}

    def __call__(self, key: Key, spelling: Spelling = Spelling.AS_INTEGER) -> Steps[U8]:
        """Return the hashes, which must not be changed."""
        if (keys := self.known.get((key, spelling))) is None:
            names = (key,) if isinstance(key, str) else key
            parts = yield from self._read(
                names, len(names), functools.partial(event_keys, key=key, spelling=spelling)
            )
            keys = np.concatenate(parts)
            if len(self.known) * len(keys) <= KEPT_HASHES_MAX:
                self.known[key, spelling] = keys
        return keys

    def positions(self, name: str, now_us: int, zone: tzinfo, for_event_time: bool) -> Steps[Positions]:
        """Return where each event stands in the order of an attribute."""

        def read(header: Mapping[str, Any], buffers: Sequence[Buffer], refused: Collection[int]) -> Positions:
            return positions_of(values_of(header, buffers, refused, name), now_us, zone, for_event_time)

        parts = yield from self._read((name,), POSITION_WEIGHT, read)
        return Positions._make(map(np.concatenate, zip(*parts, strict=True)))

    def values(self, name: str) -> Steps[list[Any]]:
        """Return each event's value of an attribute, as receivers see it, or None."""
        parts = yield from self._read((name,), 1, functools.partial(values_of, name=name))
        return [value for part in parts for value in part]

    def _read[Result](self, names: Sequence[str], weight: int, read: _Reader[Result]) -> Steps[list[Result]]:
        header, count = self.header, self.header["event_count"]
        if header["format"] != "columns":
            nested = sum([TREE_WEIGHT if "[" in one else STEPS_WEIGHT * ("." in one) for one in names])
            weight += nested * (1 + len(self.buffers[1]) // max(count * WEIGHED_SIZE_BYTES, 1))
        if count <= (step := max(STEP_KEYS // weight, 1)):
            return [read(header, self.buffers, self.refused)]
        parts = []
        for first, piece in pieces_of(Payload(dict(header), list(self.buffers), {}), step):
            yield None
            refused = {at for at in range(step) if first + at in self.refused} if self.refused else ()
            parts.append(read(piece.header, piece.buffers, refused))
        return parts
