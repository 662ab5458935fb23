"""What the dynamic algorithm needs from the structure that it maintains.

The tuner implements these protocols in `clustering` and `reparation`, which explain the terms. The report's
matcher implements them in `papers.rr4089.algorithms.maintained`.
"""

from typing import NamedTuple, Protocol

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.tuner.model.configuration import Bools
from pubsub_cluster.tuner.planner.clustering import Placements


class ClusterStore(Protocol):
    """Subscriptions in clusters, and clusters in tables."""

    @property
    def cluster(self) -> I4:
        """The cluster of each subscription."""

    @property
    def cluster_schema(self) -> I4:
        """The schema of each cluster."""

    @property
    def cluster_count(self) -> I8:
        """The number of subscriptions in each cluster."""

    @property
    def cluster_nu(self) -> F8:
        """The probability that an event visits each cluster."""

    @property
    def schema_way(self) -> I4:
        """The ways of each schema, padded with -1."""

    @property
    def schema_count(self) -> I8:
        """The number of subscriptions under each schema."""

    @property
    def present(self) -> F8:
        """The probability that an event has each attribute."""

    @property
    def tables(self) -> list[int]:
        """The schemas that have a table."""

    def ways(self, schema: int) -> tuple[int, ...]:
        """Return the ways of a schema."""

    def schema(self, ways: tuple[int, ...]) -> int:
        """Return the schema with these ways."""

    def add_table(self, schema: int) -> None:
        """Add an empty table."""

    def drop_table(self, schema: int) -> I8:
        """Remove a table and return its subscriptions, which the caller must move next."""

    def members(self, clusters: Bools) -> I8:
        """Return the subscriptions of the marked clusters."""

    def schema_of(self, numbers: I8) -> I4:
        """Return each subscription's current schema."""

    def nu_of(self, numbers: I8) -> F8:
        """Return each subscription's current nu."""

    def best(self, numbers: I8, without: I4 | None = None) -> Placements:
        """Return each subscription's best place, optionally excluding one table for each."""

    def places_in(self, numbers: I8, schema: int) -> tuple[I8, Placements]:
        """Return the subscriptions that fit a table, and their places in it."""

    def move(self, numbers: I8, places: Placements) -> None:
        """Move subscriptions to these places, or to better ones."""


class Candidates(NamedTuple):
    """Tables that do not exist yet and would receive subscriptions.

    Attributes
    ----------
    ways : int32[k, width]
    power, movers : int64[k]
        RP, and the number of subscriptions that would move.
    saved, remaining : float64[k]
        Checks of those subscriptions per event that the table would save, and leave.
    """

    ways: I4
    power: I8
    movers: I8
    saved: F8
    remaining: F8


class CandidateSums(Protocol):
    """Running totals per candidate table."""

    def clear(self) -> None:
        """Reset the totals."""

    def add(self, numbers: I8, sign: int = 1) -> None:
        """Add subscriptions at their current places, or subtract them."""

    def candidates(self) -> Candidates:
        """Return the totals."""
