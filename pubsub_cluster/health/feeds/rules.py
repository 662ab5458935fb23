"""The rules that a check of the feeds sees. Rows never change, so a search reads each once, in steps."""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, expand_slices
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.health.feeds.messages import CheckFeeds
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.rows import clause_ranges, first_clauses, is_removed, literal_ranges
from pubsub_cluster.shm.catalogue.tenants import RowTenants

KEPT_S = 2 * 3_600.0  # a finding after its last sample; longer than the pause between hourly uploads
STEP_ROWS, STEPS_MAX = 16_384, 4  # of each check, for one request
DECODED_ROWS_MAX = 48  # of one step


class Clauses(NamedTuple):
    """The clauses of some rows, and their literals. A program is one clause, without its connectives."""

    row: I4
    is_program: npt.NDArray[np.bool_]
    clause_idx: I8  # of each literal
    literal: I8


class Rules:
    """A catalogue as of the last request.

    Attributes
    ----------
    attributes : dict of str to int
        The number of each name.
    """

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.catalogue = catalogue
        self.attributes: dict[str, int] = {}
        self.tenants = RowTenants(catalogue)

    def follow(self, request: CheckFeeds) -> None:
        """Move on to a request's version and time."""
        self._version, self.now_us, self.counts = (
            request.version,
            request.now_us,
            CatalogueCounts(*request.counts),
        )
        self.tenants.follow(self.counts.owners)
        for number in range(len(self.attributes), self.counts.attributes):
            self.attributes[self.catalogue.attribute_name(number)] = number

    def step(self, first: int) -> tuple[I4, int]:
        """Return the active rows of one step, and where the next step begins."""
        stop = min(first + STEP_ROWS, self.counts.rows)
        return self.active(np.arange(first, stop, dtype=np.int32)), stop

    def active(self, rows: I4) -> I4:
        """Return the rows that are not removed, paused or expired."""
        columns, windows = self.catalogue.columns, self.counts.windows
        rows = rows[~is_removed(columns, rows, self._version)]
        if windows:
            at = np.minimum(columns.window_row[:windows].searchsorted(rows), windows - 1)
            has_time = np.maximum(columns.window_from[at], self.now_us) < columns.window_until[at]
            rows = rows[(columns.window_row[at] != rows) | has_time]
        return rows

    def predicates_of(self, rows: I4) -> tuple[I4, I8]:
        """Return each use of a predicate by some rows: the row and the predicate."""
        columns = self.catalogue.columns
        start = columns.literal_start[first_clauses(columns, rows)].astype(np.int64)
        size = columns.literal_start[first_clauses(columns, rows + 1)] - start
        predicates = columns.literal[expand_slices(start, size)].astype(np.int64) >> 1
        is_predicate = predicates >= 0  # and not a connective
        return rows.repeat(size)[is_predicate], predicates[is_predicate]

    def clauses_of(self, rows: I4) -> Clauses:
        """Return the clauses of some rows."""
        columns = self.catalogue.columns
        first, count, is_program = clause_ranges(columns, rows)
        start, size = literal_ranges(columns, expand_slices(first, count))
        literal = columns.literal[expand_slices(start, size)].astype(np.int64)
        clause_idx = np.arange(len(size)).repeat(size)[literal >= 0]
        return Clauses(rows.repeat(count), is_program.repeat(count), clause_idx, literal[literal >= 0])

    def tenant_name(self, row: int) -> str:
        """Return the name of a row's tenant."""
        return tenant_of(self.catalogue.subscription_id(row))
