"""The time and space cost model of a clustering (RR-4089 sections 3.1.1 and 3.1.2)."""

from typing import NamedTuple

from pubsub_cluster.tuner.model.constants import CostConstants


class Costs(NamedTuple):
    """Cost model constants, in units of one subscription check.

    The report gives no values. Ours are rounded from the experiment ``rr4089-kernels``: a check takes about
    1 ns, and a lookup that reaches a cluster 100 ns or more.

    Attributes
    ----------
    retrieving : float
        K_r: per table.
    hashing, per_attribute : float
        C_h and K_h: per look-up in a table, and per attribute of its schema.
    predicate : float
        Per predicate that is left to check. Nearly all checks end at the first.
    table_bytes, access_bytes, reference_bytes : float
        init_space, hash_space and K_space.
    """

    retrieving: float = 2.0
    hashing: float = 100.0
    per_attribute: float = 3.0
    predicate: float = 0.02
    table_bytes: float = 64.0
    access_bytes: float = 72.0
    reference_bytes: float = 4.0

    def table(self, width: int, presence: float = 1.0) -> float:
        """Return what one more table costs: K_r + mu * (C_h + K_h * attributes)."""
        return self.retrieving + presence * (self.hashing + self.per_attribute * width)

    def constants(self) -> CostConstants:
        """Return the same table prices in the tuner's form; `hashing` includes reaching the cluster."""
        return CostConstants(self.retrieving, self.hashing, self.per_attribute, cluster_ns=0.0, entry_ns=1.0)


COSTS = Costs()
