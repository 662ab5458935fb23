"""A few of one tenant's events per second, with their matches."""

import contextlib
from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import orjson
from numpy.typing import NDArray

from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.events.publish_queue import Publication
from pubsub_cluster.protocol.batch import events_as_json
from pubsub_cluster.shm.buffers.match_runs import MatchRuns
from pubsub_cluster.shm.catalogue import CatalogueReader

EVENTS_PER_S = 5
"""Of each kind, matched and unmatched, so that the common kind does not hide the rare one."""
REQUESTS_PER_S = 200
"""Publish requests searched for those events."""
SEARCHED_EVENTS_PER_S, SEARCHED_EVENTS_MAX = 2_000, 200
"""Events whose text a filter reads: in a second, and of one request."""
KEPT_EVENTS = 50
IDS_MAX = 5
EVENT_SIZE_BYTES_MAX = 16 << 10


class TailFilter(NamedTuple):
    """Selects events; each given field must fit.

    Attributes
    ----------
    words : tuple of str
        Case-folded; the event's JSON contains all of them.
    handle : int or None
        Of a subscription that it matched.
    owner : int or None
        The catalogue's number of an owner that it notified. It changes with the epoch.
    """

    words: tuple[str, ...] = ()
    handle: int | None = None
    owner: int | None = None


class Tail:
    """Keeps the first matched and unmatched events of each second that pass its filter.

    Attributes
    ----------
    since_us : int
        When it began to watch.
    published_count : int
        The tenant's events since then, whether they were kept or not.
    """

    def __init__(self, now_s: float) -> None:
        self.filter = TailFilter()
        self.since_us, self.published_count = int(now_s * 1e6), 0
        self._entries: deque[dict[str, Any]] = deque(maxlen=KEPT_EVENTS)
        self._second = self._requests_left = self._searches_left = self._last_us = 0
        self._room: dict[bool, int] = {}  # by whether the event matched

    def wants(self, now_s: float) -> bool:
        """Return whether this second's budget allows a call of `add`."""
        if int(now_s) != self._second:
            self._second, self._requests_left = int(now_s), REQUESTS_PER_S
            self._searches_left = SEARCHED_EVENTS_PER_S
            self._room = dict.fromkeys((True, False), EVENTS_PER_S)
        return self._requests_left > 0 and any(self._room.values())

    def add(
        self,
        publication: Publication,
        runs: MatchRuns,
        refused: Sequence[int],
        catalogue: CatalogueReader,
        now_s: float,
    ) -> None:
        """Keep some events of a publication, whose matches are `runs`."""
        self._requests_left -= 1
        counts = runs.counts()
        counts[list(refused)] = -1
        if any(field not in (None, ()) for field in self.filter):
            counts[~self._passing(publication, runs, catalogue, counts >= 0)] = -1
        chosen: list[int] = []
        for is_matched, room in self._room.items():
            found = np.flatnonzero(counts > 0 if is_matched else counts == 0)[:room]
            self._room[is_matched] -= len(found)
            chosen += found.tolist()
        if not chosen:
            return
        chosen.sort()
        events = events_as_json(publication.form.batch, publication.buffers, chosen)
        for event_idx, event in zip(chosen, events, strict=True):
            rows = runs.rows_of(event_idx, catalogue.columns.handle)
            for wanted, column in self._wanted(catalogue):  # only the first ids are shown
                rows = rows[np.argsort(column[rows] != wanted, kind="stable")]
            self._last_us = max(self._last_us + 1, int(now_s * 1e6))  # unique, because it is the cursor
            self._entries.append(
                {
                    "at": self._last_us,
                    "publisher": unqualified(publication.key[1]),
                    "match_count": len(rows),
                    "ids": [unqualified(catalogue.subscription_id(row)) for row in rows[:IDS_MAX].tolist()],
                    "json": event[:EVENT_SIZE_BYTES_MAX].decode(errors="replace"),
                    "truncated": len(event) > EVENT_SIZE_BYTES_MAX,
                }
            )

    def _passing(
        self,
        publication: Publication,
        runs: MatchRuns,
        catalogue: CatalogueReader,
        passing: NDArray[np.bool_],
    ) -> NDArray[np.bool_]:
        """Narrow down a mask of events by the filter."""
        for wanted, column in self._wanted(catalogue):
            passing &= runs.take(np.flatnonzero(column[runs.rows] == wanted)).counts() > 0
        if words := self.filter.words:
            searched = np.flatnonzero(passing)[: min(self._searches_left, SEARCHED_EVENTS_MAX)].tolist()
            self._searches_left -= len(searched)
            passing[:] = False
            events = events_as_json(publication.form.batch, publication.buffers, searched) if searched else []
            for event_idx, event in zip(searched, events, strict=True):
                text = _unescaped(event[:EVENT_SIZE_BYTES_MAX]).casefold()
                passing[event_idx] = all(word in text for word in words)
        return passing

    def _wanted(self, catalogue: CatalogueReader) -> list[tuple[int, NDArray[Any]]]:
        """Return the filter's owner and subscription, as far as it has them, each with its column."""
        pairs = (self.filter.owner, catalogue.columns.owner), (self.filter.handle, catalogue.columns.handle)
        return [(wanted, column) for wanted, column in pairs if wanted is not None]

    def after(self, at_us: int) -> list[dict[str, Any]]:
        """Return the events kept later than `at_us`, oldest first."""
        return [entry for entry in self._entries if entry["at"] > at_us]


def _unescaped(event: bytes) -> str:
    if b"\\u" in event:  # some publishers escape all non-ASCII text
        with contextlib.suppress(orjson.JSONDecodeError):
            event = orjson.dumps(orjson.loads(event))
    return event.decode(errors="replace").replace("\\", "")
