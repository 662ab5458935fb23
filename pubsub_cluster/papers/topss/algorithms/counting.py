"""The two-phase counting algorithm (TOPSS section 3).

Phase one (`predicate_table` or `ordered_lists`) sets a bit per satisfied predicate. Phase two
(`byte_matrix`, `bit_matrix` or `growable_lists`) adds a hit to each subscription that uses it, then
compares every subscription's hits with its size.

Counters are bytes, so a conjunction has at most `PREDICATES_MAX` predicates. The paper's limit of 256 would
overflow.
"""

from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8, U1
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.papers.common.matching.conjunctions import ConjunctionMatcher, Conjunctions
from pubsub_cluster.papers.topss.algorithms.association import Association, Matrix, padded
from pubsub_cluster.papers.topss.algorithms.counting_kernels import write_sizes
from pubsub_cluster.papers.topss.algorithms.predicate_book import Predicates
from pubsub_cluster.papers.topss.algorithms.predicate_table import (
    PredicateTable,
    checked_sizes,
    shapes_of,
    unsupported_reason,
)
from pubsub_cluster.papers.topss.algorithms.recycled import SubscriptionIds

PREDICATES_MAX = 255
NEVER = 255
"""The size of a free column, which never has a hit."""
ROWS_AT_ONCE = 64


class Counting:
    """A `conjunctions.Core` that takes ownership of an empty `Predicates` and `Association`."""

    def __init__(self, predicates: Predicates, association: Association) -> None:
        self.predicates, self.association = predicates, association
        self.ids = SubscriptionIds()
        self._sizes: U1 = np.zeros(0, np.uint8)
        self._hits: U1 = np.zeros(0, np.uint8)

    @property
    def bytes(self) -> int:
        """Bytes of all arrays that matching reads."""
        vectors = (self.predicates.bound + 7) // 8 + int(self._sizes.nbytes + self._hits.nbytes)
        return self.predicates.bytes + self.association.bytes + vectors

    def build(self, catalogue: Conjunctions) -> None:
        """See `Core`.

        Raises
        ------
        CallerError
            A conjunction has too many predicates, or one that the predicates' structure cannot hold; or the
            association table would be too large. Of these, only the last changes something.
        """
        sizes = _checked_sizes(catalogue)
        numbers = self.predicates.build(catalogue)
        self.association.build(self.predicates.bound, len(catalogue.owner))
        self.ids.build(catalogue.owner)
        self._sizes = np.full(self.association.room, NEVER, np.uint8)
        self._hits = np.zeros(self.association.room, np.uint8)
        self._sizes[: self.ids.bound] = sizes
        self.association.put(numbers, catalogue.stops, np.arange(self.ids.bound))

    def insert(self, more: Conjunctions) -> None:
        """See `Core`; raises as `build`, and changes nothing then."""
        sizes = _checked_sizes(more)
        if not len(more.owner):
            return
        numbers = self.predicates.add(more)
        try:
            most = int(numbers.max(initial=-1)) + 1
            self.association.reserve(most, self.ids.bound_with(len(more.owner)))
        except CallerError:
            self.predicates.remove(numbers)
            raise
        columns = self.ids.add(int(more.owner[0]), len(more.owner))
        added = self.association.room - len(self._sizes)
        self._sizes = np.append(self._sizes, np.full(added, NEVER, np.uint8))
        self._hits = np.append(self._hits, np.zeros(added, np.uint8))
        self._sizes[columns] = sizes
        self.association.put(numbers, more.stops, columns)

    def delete(self, owner: int) -> None:
        """See `Core`."""
        for column in self.ids.remove(owner):
            self._sizes[column] = NEVER
            self.predicates.remove(self.association.take(column))

    def match(self, values: F8) -> tuple[I8, I8]:
        """See `Core`."""
        rows, owners = [np.zeros(0, np.int64)], [np.zeros(0, np.int64)]
        for first in range(0, len(values), ROWS_AT_ONCE):
            bits = self.predicates.bits(values[first : first + ROWS_AT_ONCE])
            stops, found = self.count(bits)
            rows.append(np.repeat(np.arange(first, first + len(bits)), np.diff(stops)))
            owners.append(self.ids.owner[found[: stops[-1]]])
        return np.concatenate(rows), np.concatenate(owners)

    def count(self, bits: U1, counters: I8 | None = None) -> tuple[I8, I4]:
        """Return the second phase's answer to predicate bit vectors; see `Association.count`."""
        return self.association.count(bits, (self._sizes, self._hits), self.ids.bound, counters)


def _checked_sizes(catalogue: Conjunctions) -> U1:
    sizes = np.empty(len(catalogue.owner), np.uint8)
    if write_sizes(catalogue.stops, sizes) > PREDICATES_MAX:
        raise CallerError("a conjunction cannot be counted", seen=_too_many(catalogue), limit=PREDICATES_MAX)
    return sizes


def _too_many(conjunctions: Conjunctions) -> str | None:
    most = int(np.diff(conjunctions.stops).max(initial=0))
    if most > PREDICATES_MAX:
        return f"it has {most} predicates; the one-byte counter allows {PREDICATES_MAX}"
    return None


def counting_matcher(
    name: str,
    make_predicates: Callable[[], Predicates],
    make_association: Callable[[], Association],
    schema: Schema,
) -> ConjunctionMatcher:
    """Return a matcher that counts."""

    def refuses(conjunctions: Conjunctions) -> str | None:
        reason = _too_many(conjunctions)
        return reason or (unsupported_reason(conjunctions) if make_predicates is PredicateTable else None)

    return ConjunctionMatcher(name, lambda: Counting(make_predicates(), make_association()), schema, refuses)


def check_size(predicates: type[Predicates], association: type[Association], catalogue: Conjunctions) -> None:
    """Raise `CallerError` as a build would, without making its tables."""
    if predicates is PredicateTable:
        checked_sizes(shapes_of(catalogue))
    if isinstance(matrix := association(), Matrix):
        triples = np.stack((catalogue.attribute, catalogue.comparison, catalogue.constant))
        triples = triples[:, np.lexsort(triples)]
        count = 1 + np.count_nonzero((triples[:, 1:] != triples[:, :-1]).any(axis=0))
        matrix.check_size(int(count), padded(len(catalogue.owner)))
