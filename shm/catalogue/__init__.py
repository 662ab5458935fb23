"""The catalogue holds every subscription, as columns in one sparse segment (or in private memory).

    rows -> clauses -> literals -> predicates -> constants -> heap;  predicates -> attributes -> heap
    windows -> rows -> id text;  rows -> owners -> heap

The catalogue is append-only, so that workers can read it without a lock while the coordinator changes it. A
batch is bound to the counts and the version at its acceptance, and readers never look beyond those counts.
Only ``removed_version`` changes in place, from 0 to the version of the removal, which does not affect the
readers of older versions. An update removes one row and appends another.

Start with `writer`, then read `reader`.
"""

from pubsub_cluster.shm.catalogue.codec import (
    FLAG_HAS_HI,
    FLAG_HAS_LO,
    FLAG_HI_OPEN,
    FLAG_IGNORE_CASE,
    FLAG_LO_OPEN,
    TEXT_OPERATOR_NAMES,
)
from pubsub_cluster.shm.catalogue.draft import NewRow, NewRows, capacity_needed
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.store import NO_COUNTS, CatalogueColumns, CatalogueCounts, capacity_for
from pubsub_cluster.shm.catalogue.writer import CatalogueWriter

__all__ = [
    "FLAG_HAS_HI",
    "FLAG_HAS_LO",
    "FLAG_HI_OPEN",
    "FLAG_IGNORE_CASE",
    "FLAG_LO_OPEN",
    "NO_COUNTS",
    "TEXT_OPERATOR_NAMES",
    "CatalogueColumns",
    "CatalogueCounts",
    "CatalogueReader",
    "CatalogueWriter",
    "NewRow",
    "NewRows",
    "capacity_for",
    "capacity_needed",
]
