"""Numbers what text predicates read, so that a gate (`workers.encoding.gate`) can say what an event needs.

A *mask* has a place for each group of each search. A *source* is the groups that some predicate is in.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.reading import AS_WRITTEN, Reading
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import NO_GROUP, TextRows

NAMED_PLACES_MAX = 512
"""Further groups share places, so an event may be searched for a group that it does not need."""


class Sources(NamedTuple):
    """The S sources of some bits."""

    of_bit: I4  # -1 for a comparison of two attributes
    is_rewritten: npt.NDArray[np.bool_]  # [S]
    mask: U1  # [S * mask_bytes]
    mask_bytes: int
    places: list[I8]  # by search: the place of each named group, then that of ANY ATTRIBUTE


class Needed(NamedTuple):
    """The masks of a batch's events, their union and their intersection."""

    masks: U1
    by_some: int
    by_all: int


class Selection(NamedTuple):
    """The groups of one search that each event needs."""

    needed: Needed
    places: I8

    @property
    def needs_any_attribute(self) -> bool:
        """Whether some event needs the group of ANY ATTRIBUTE."""
        return bool(self.needed.by_some >> self.places.item(NO_GROUP) & 1)

    def of(self, rows: TextRows) -> TextRows:
        """Return the texts that are needed."""
        masks, own, last = self.needed.masks, self.places[rows.group], self.places.item(NO_GROUP)
        is_kept = masks[rows.event, own >> 3] >> (own & 7)
        if self.needs_any_attribute:
            is_kept |= masks[rows.event, last >> 3] >> (last & 7)
        kept = (is_kept & 1).nonzero()[0]
        if len(kept) == len(own):
            return rows
        return TextRows._make((*(frozen(column.take(kept)) for column in rows[:4]), rows.data))


def number_sources(
    searches: Sequence[tuple[Reading, list[str], bool]],
    predicates: Iterable[Iterable[tuple[int, Predicate]]],
    bit_count: int,
) -> Sources:
    """Return the sources, given the first fields of each search's plan, and its (bit, predicate)."""
    of_bit, is_rewritten, masks, places, named_count = [-1] * bit_count, [], list[int](), [], 0
    for number, ((reading, attributes, _), members) in enumerate(zip(searches, predicates, strict=True)):
        named = len(searches) + (named_count + np.arange(len(attributes))) % NAMED_PLACES_MAX
        named_count += len(named)
        places.append(np.append(named, number))
        place_of = dict(zip([*attributes, None], places[-1].tolist(), strict=True))
        known: dict[tuple[str | None, ...], int] = {}
        for bit, predicate in members:
            names = predicate.attribute, *predicate.also_in
            if names not in known:
                known[names] = len(masks)
                masks.append(mask_of(place_of[name] for name in names))
                is_rewritten.append(reading != AS_WRITTEN)
            of_bit[bit] = known[names]
    size = (len(searches) + min(named_count, NAMED_PLACES_MAX)) // 8 + 1
    mask = np.frombuffer(b"".join([one.to_bytes(size, "little") for one in masks]), np.uint8)
    return Sources(np.array(of_bit, np.int32), np.array(is_rewritten, np.bool_), mask, size, places)


def mask_of(places: Iterable[int]) -> int:
    """Return the mask that has some places."""
    return sum(1 << place for place in set(places))
