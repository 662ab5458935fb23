"""Default thresholds of the dynamic algorithm (RR-4089, section 4.1).

All three derive from a table's *price*: its measured lookup cost per event, in units of subscription checks.

* BMmax, the expected checks at which a cluster is reorganised: `EXCESS_SHARE` of the price, divided by the
  number of clusters in its table. Below that, no new table could pay for itself.
* RPmin, the subscriptions a new table must attract: enough to save its price, at their mean saving.
* Bmin, the subscriptions a table must keep: enough to save `KEEP_SHARE` of its price, compared with their
  next best tables. The gap to RPmin provides hysteresis.
"""

import numpy as np

from pubsub_cluster.base.arrays import F8, I4
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.planner.cluster_store import ClusterStore

EXCESS_SHARE = 0.1
"""Fraction of a table's price used for BMmax: a new table draws from about ten tables and slots."""

KEEP_SHARE = 0.5
"""A table is given up when it saves less than this share of its price."""

PROBES_PER_CELL = 1.5
"""Mean keys that an event has for an attribute by cell."""


class TablePrices:
    """Computes table costs in units of subscription checks.

    Parameters
    ----------
    constants : CostConstants
    """

    def __init__(self, constants: CostConstants = DEFAULT_CONSTANTS) -> None:
        self._constants = constants

    def probing(self, clustering: ClusterStore, ways: I4) -> F8:
        """Return the price of tables before anything is found in them.

        Parameters
        ----------
        clustering : ClusterStore
            Of whose statistics.
        ways : int32[S, k]
            Of each schema, -1 where there is none.
        """
        constants, has = self._constants, ways >= 0
        present = np.where(has, clustering.present[np.where(has, ways >> 1, -1)], 1.0)
        by_cell = (has & (ways % 2 == 1)).sum(axis=1)
        probe_ns = constants.probe_ns + constants.probe_attribute_ns * has.sum(axis=1)
        probe_ns = probe_ns + np.where(by_cell > 0, constants.cell_ns, 0.0)
        probes = present.prod(axis=1) * PROBES_PER_CELL**by_cell
        total = constants.table_ns * present.min(axis=1, initial=1.0) + probes * probe_ns
        return np.asarray(total / constants.entry_ns)

    def finding(self, nu_sum: F8) -> F8:
        """Return the price of going to a table's clusters, from the sum of nu over its subscriptions.

        At most one cluster is found by a key, and no more than subscriptions are.
        """
        return np.asarray(self._constants.cluster_ns / self._constants.entry_ns * np.minimum(nu_sum, 1.0))

    def next_table(self, clustering: ClusterStore, ways: I4) -> F8:
        """Return the price of a table with one attribute more than each of these schemas, always present."""
        constants = self._constants
        probe_ns = constants.probe_ns + constants.probe_attribute_ns * ((ways >= 0).sum(axis=1) + 1)
        return np.asarray((constants.table_ns + probe_ns) / constants.entry_ns)
