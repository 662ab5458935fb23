"""Finds the queues of many owners at once. Owners that have the same queues have the same *route*."""

from __future__ import annotations

import weakref
from array import array
from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U4, expand_slices
from pubsub_cluster.coordinator.delivery.durable.queues import Queue, Queues
from pubsub_cluster.coordinator.notifications.rows import owner_names
from pubsub_cluster.shm.catalogue import CatalogueReader

_UNKNOWN = -1


class Routes:
    """The routes of the owners that have matched so far; route 0 has no queue.

    `select` returns the queues of a qualified owner.
    """

    def __init__(self, queues: Queues, select: Callable[[str], tuple[Queue, ...]]) -> None:
        self._queues, self._select = queues, select
        self._of_owner = np.zeros(0, np.int32)  # filled lazily; valid for one epoch and revision
        self._catalogue: Callable[[], CatalogueReader | None] = lambda: None
        self._revision = -1
        self._clear()

    def __getitem__(self, route: int) -> tuple[Queue, ...]:
        """Return a route's queues."""
        return self._routes[route]

    def of_owners(self, owner: I4, catalogue: CatalogueReader, owner_count: int) -> I4:
        """Return the route of each owner. Routes from earlier calls may no longer be valid."""
        is_stale = catalogue is not self._catalogue() or self._revision != self._queues.revision
        if is_stale or len(self._of_owner) < owner_count:
            # Over-allocate, so that each new owner does not reset the cache.
            self._of_owner = np.full(2 * owner_count, _UNKNOWN, np.int32)
            self._catalogue, self._revision = weakref.ref(catalogue), self._queues.revision
            self._clear()
        route: I4 = self._of_owner.take(owner)
        if route.min() == _UNKNOWN:
            unknown = np.unique(owner[route == _UNKNOWN])
            selected = map(self._select, owner_names(catalogue, unknown))
            self._of_owner[unknown] = list(map(self.number_of, selected))
            route = self._of_owner.take(owner)
        return route

    def number_of(self, queues: tuple[Queue, ...]) -> int:
        """Return the route that has these queues."""
        number = self._numbers.setdefault(queues, len(self._routes))
        if number == len(self._routes):
            self._routes.append(queues)
            self._members.extend([queue.number for queue in queues])
            self._bounds.append(len(self._members))
        return number

    def expand(self, route: I4) -> tuple[I8, U4]:
        """Return an index into `route` and a queue number, for each queue of each route."""
        bounds = np.frombuffer(self._bounds, np.int64)
        start = bounds[route]
        count = bounds[route + 1] - start
        members = np.frombuffer(self._members, np.uint32)[expand_slices(start, count)]
        return np.arange(len(route)).repeat(count), members

    def _clear(self) -> None:
        self._routes: list[tuple[Queue, ...]] = [()]
        self._numbers: dict[tuple[Queue, ...], int] = {(): 0}
        self._members, self._bounds = array("I"), array("q", (0, 0))
