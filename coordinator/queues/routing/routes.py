"""Finds the queues of many owners at once.

Owners that have the same queues have the same *route*. An owner's route is worked out when the owner matches,
and is then remembered as a number, so that the matches of later publications can be routed with array
operations.
"""

from array import array
from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U4, expand_slices
from pubsub_cluster.base.grouping import distinct_with_indices
from pubsub_cluster.coordinator.listeners.owner_cache import OwnerCache
from pubsub_cluster.coordinator.listeners.rows import owner_names
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.shm.catalogue import CatalogueReader


class Routes:
    """The routes of the owners that have matched so far; route 0 has no queue.

    `select` returns the queues of a qualified owner.
    """

    def __init__(self, queues: Queues, select: Callable[[str], tuple[Queue, ...]]) -> None:
        self._queues = queues
        self._of_owner = OwnerCache(
            lambda catalogue, owners: map(self.number_of, map(select, owner_names(catalogue, owners)))
        )
        self._revision = -1
        self._clear()

    def __getitem__(self, route: int) -> tuple[Queue, ...]:
        """Return a route's queues."""
        return self._routes[route]

    def of_owners(self, owner: I4, catalogue: CatalogueReader, owner_count: int) -> I4:
        """Return the route of each owner. Routes from earlier calls may no longer be valid."""
        self._follow_queues()
        return self._of_owner.numbers(owner, catalogue, owner_count)

    def of_names(self, route: I4, named: RowSummaries, rows: I4, tenant: str, filters: bool) -> I4:
        """Return the whole route of some rows, given that of their owners: only queues that they name."""
        self._follow_queues()
        pairs, at = distinct_with_indices(route.astype(np.int64) << 32 | named.queues.take(rows))
        for pair in pairs.tolist():
            if (tenant, pair) not in self._of_names:
                names, of_all = named.queue_lists[pair & 0xFFFFFFFF], self._queues.taking_all(tenant)
                accepting = [*self[pair >> 32], *[one for one in of_all if one.filters == filters]]
                self._of_names[tenant, pair] = self.number_of(
                    tuple(
                        one for one in accepting if not names or one.definition is None or one.name in names
                    )
                )
        found: I4 = np.array([self._of_names[tenant, pair] for pair in pairs.tolist()], np.int32)[at]
        return found

    def number_of(self, queues: tuple[Queue, ...]) -> int:
        """Return the route that has these queues."""
        number = self._numbers.setdefault(queues, len(self._routes))
        if number == len(self._routes):
            self._routes.append(queues)
            self._members.extend([queue.number for queue in queues])
            self._bounds.append(len(self._members))
        return number

    def sizes(self, route: I4) -> I8:
        """Return how many queues each route has."""
        bounds = np.frombuffer(self._bounds, np.int64)
        return bounds[route + 1] - bounds[route]

    def expand(self, route: I4) -> tuple[I8, U4]:
        """Return an index into `route` and a queue number, for each queue of each route."""
        bounds = np.frombuffer(self._bounds, np.int64)
        start = bounds[route]
        count = bounds[route + 1] - start
        members = np.frombuffer(self._members, np.uint32)[expand_slices(start, count)]
        return np.arange(len(route)).repeat(count), members

    def _follow_queues(self) -> None:
        if self._revision != self._queues.revision:
            self._revision = self._queues.revision
            self._clear()

    def _clear(self) -> None:
        self._of_owner.clear()
        self._of_names: dict[tuple[str, int], int] = {}
        self._routes: list[tuple[Queue, ...]] = [()]
        self._numbers: dict[tuple[Queue, ...], int] = {(): 0}
        self._members, self._bounds = array("I"), array("q", (0, 0))
