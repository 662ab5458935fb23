"""The catalogue segments that a worker has mapped: one per epoch, for as long as a generation needs it."""

from dataclasses import dataclass, field

from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.workers.chains.ladder import TenantLadder
from pubsub_cluster.workers.chains.run_finder import RunFinder
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION
from pubsub_cluster.workers.matching.visibility import Visibility
from pubsub_cluster.workers.results import ResultWriter


@dataclass(slots=True)
class Catalogue:
    """A mapped catalogue."""

    name: str
    reader: CatalogueReader
    visibility: Visibility
    results: ResultWriter
    runs: RunFinder = field(default_factory=RunFinder)
    ladders: dict[int, TenantLadder] = field(default_factory=dict)  # by the key of the tenant


class Catalogues:
    """Maps generations to catalogues. `name` is the catalogue segment of the empty generation."""

    def __init__(self, name: str) -> None:
        self._of = {EMPTY_GENERATION: self._map(name)}

    def attach(self, generation: int, name: str) -> CatalogueReader:
        """Map a generation's catalogue unless it is mapped already.

        Raises
        ------
        SegmentError
            It is missing, or not one of ours.
        """
        known = (catalogue for catalogue in self._of.values() if catalogue.name == name)
        self._of[generation] = next(known, None) or self._map(name)
        return self._of[generation].reader

    def drop(self, generation: int) -> None:
        """Forget a generation, if known. Its catalogue is unmapped once no generation uses it."""
        self._of.pop(generation, None)

    def of(self, generation: int) -> Catalogue:
        """Return the catalogue of an attached generation."""
        return self._of[generation]

    def unshared(self, generation: int) -> Catalogue | None:
        """Return a generation's catalogue, or None if it is unknown or another generation also uses it."""
        mine = self._of.get(generation)
        is_shared = any(other is mine for number, other in self._of.items() if number != generation)
        return None if is_shared else mine

    @staticmethod
    def _map(name: str) -> Catalogue:
        reader = CatalogueReader.attach(name)
        return Catalogue(name, reader, Visibility(reader), ResultWriter(reader))
