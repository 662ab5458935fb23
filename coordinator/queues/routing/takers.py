"""Finds the queues that take each match of a publication.

Some queues take the matches of every owner, and need no lookup. The other queues select owners, and `routes`
finds them from the owner of each matched catalogue row, and from the queues that it names.
Queues that deduplicate are handled apart from the rest, because their matches must first be decided.
"""

from collections.abc import Hashable

import numpy as np
import numpy.typing as npt
from msgspec import Struct

from pubsub_cluster.base.arrays import I4, I8, U4
from pubsub_cluster.coordinator.queues.routing.routes import Routes
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.shm.catalogue import CatalogueReader


class Takers(Struct):
    """A tenant's queues of one kind: those that deduplicate, or the others. A *row* is one of the catalogue.

    Attributes
    ----------
    count : int
        Of these queues.
    of_all : list of int
        The numbers of those that take every owner. `routes` finds the rest by the owner.
    named : RowSummaries or None
        Given if subscriptions of the tenant name queues. `routes` then finds all.
    """

    count: int
    of_all: list[int]
    routes: Routes
    catalogue: CatalogueReader
    owner_count: int
    tenant: str
    filters: bool
    named: RowSummaries | None
    selects: bool  # any of them selects owners
    state: Hashable  # while it stays the same, so do the queues of each row

    @property
    def common_count(self) -> int | None:
        """How many queues take any row; None if that depends on the row's owner."""
        return self.count if self.count == len(self.of_all) else None

    def counts(self, rows: I4) -> I8:
        """Return how many queues take each row."""
        if self.common_count is not None:
            return np.full(len(rows), self.count)
        return len(self.of_all) + self.routes.sizes(self._routes_of(rows))

    def of(self, rows: I4) -> tuple[I8, U4]:
        """Return each pair of an index into `rows` and a queue that takes that row, the indices ascending."""
        of_all = np.array(self.of_all, np.uint32)
        if not self.of_all and self.count:
            return self.routes.expand(self._routes_of(rows))
        index, queue = np.arange(len(rows)).repeat(len(of_all)), of_all[None].repeat(len(rows), 0).ravel()
        if not len(rows) or self.common_count is not None:
            return index, queue
        selected, selecting = self.routes.expand(self._routes_of(rows))
        index, queue = np.append(index, selected), np.append(queue, selecting)
        order = index.argsort(kind="stable")
        return index[order], queue[order]

    def takes(self, queue: U4, rows: I4) -> npt.NDArray[np.bool_]:
        """Return whether each of some queues takes its row."""
        if not len(rows) or self.common_count is not None:
            return np.ones(len(rows), np.bool_)
        selected, selecting = self.routes.expand(self._routes_of(rows))
        takes = np.isin(queue, self.of_all)
        takes[selected[selecting == queue[selected]]] = True
        return takes

    def _routes_of(self, rows: I4) -> I4:
        route = np.zeros(len(rows), np.int32)
        if self.selects:  # an owner's first look-up is slow
            route = self.routes.of_owners(
                self.catalogue.columns.owner.take(rows), self.catalogue, self.owner_count
            )
        return (
            route
            if self.named is None
            else self.routes.of_names(route, self.named, rows, self.tenant, self.filters)
        )
