"""Gives the default tenant's broad rules an equality in the layout, as named tenants have in the catalogue.

Without it, ``status != "ok"`` is a candidate for the events of every tenant. It has a price too: the default
tenant's single events must then be given the tenant attribute. So a few candidates are left as they are.
"""

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.tuner.model.build_input import BuildInput
from pubsub_cluster.tuner.model.candidates import row_chances

BROAD_CHANCE = 0.001
"""A row is broad if it is a candidate for this share of the events."""
CANDIDATES_MIN = 64.0
"""Per event, of all broad rows."""


def row_tenants(catalogue: CatalogueReader, counts: CatalogueCounts, work: BuildInput) -> I8 | None:
    """Return the tenant key of each layout row; None if no clause is of a named tenant."""
    tenants = RowTenants(catalogue)
    if TENANT_ATTRIBUTE in work.attribute_names and tenants.follow(counts.owners):
        return tenants.of(work.source.row_catalogue)
    return None


def broad_default_rows(work: BuildInput, tenants: I8 | None) -> I8:
    """Return the layout rows that are to get the equality."""
    if tenants is None or tenants.all():
        return np.zeros(0, np.int64)
    chance = row_chances(work)
    rows = np.flatnonzero((tenants == 0) & (chance >= BROAD_CHANCE))
    return rows if chance[rows].sum() >= CANDIDATES_MIN else rows[:0]
