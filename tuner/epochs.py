"""Compacts the catalogue into a new epoch: a segment with only the live rows.

The copy is private to the tuner until the coordinator switches to it
(`coordinator.tuning.catalogue_compaction`).
"""

from typing import NamedTuple

from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.copy import Renumbered, copy_live_rows
from pubsub_cluster.shm.catalogue.store import NO_COUNTS, CatalogueStore
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.owner import Owner
from pubsub_cluster.system.fault_points import fault_point

MOVED_FAMILY = "moved"
SPARE_DIVISOR, SPARE_ITEMS = 4, 1 << 16
"""Spare capacity of the renumbering maps for rows added during the copy: a fraction plus a constant."""


class Epoch(NamedTuple):
    """A copy of the live rows.

    Attributes
    ----------
    reader : CatalogueReader
    counts : CatalogueCounts
    catalogue_segment, moved_segment : str
    """

    reader: CatalogueReader
    counts: CatalogueCounts
    catalogue_segment: str
    moved_segment: str


class Catalogues:
    """The catalogue segments mapped by the tuner: the active one and any new epoch."""

    def __init__(self) -> None:
        self._readers: dict[str, CatalogueReader] = {}

    def of(self, name: str) -> CatalogueReader:
        """Return the catalogue in a segment, mapped at its first use; raises `SegmentError`."""
        if name not in self._readers:
            self._readers[name] = CatalogueReader.attach(name)
        return self._readers[name]

    def add(self, epoch: Epoch) -> None:
        """Keep a catalogue that was made here."""
        self._readers[epoch.catalogue_segment] = epoch.reader

    def drop(self, name: str) -> None:
        """Drop the reader of a catalogue, if it is mapped."""
        self._readers.pop(name, None)


@fault_point("epoch.write")
def write_epoch(
    catalogue: CatalogueReader,
    counts: CatalogueCounts,
    moment: tuple[int, int],
    rows_max: int,
    epoch: int,
    owner: Owner,
) -> Epoch:
    """Write the live rows and the renumbering maps to two new segments.

    Parameters
    ----------
    catalogue : CatalogueReader
    counts : CatalogueCounts
    moment : tuple of int
        Version and Unix time in microseconds. Rows removed or expired by then are omitted.
    rows_max : int
        Row capacity of the copy.
    epoch : int
        Number of the segments.
    owner : Owner

    Raises
    ------
    LimitError, SegmentError
        Out of capacity or shared memory; no segment is left behind.
    """
    store = CatalogueStore.create(rows_max, owner, epoch)
    try:
        made, numbers = copy_live_rows(catalogue.columns, counts, moment[0], store, moment[1])
        # Allocate pages for the coordinator's next rows here, off its critical path.
        CatalogueWriter(store, made).ensure_capacity(NO_COUNTS)
        moved = _write_numbers(numbers, epoch, owner)
    except BaseException:
        store.family.unlink()
        raise
    return Epoch(CatalogueReader.of_family(store.family), made, store.family.name, moved)


@fault_point("epoch.numbers")
def _write_numbers(numbers: Renumbered, epoch: int, owner: Owner) -> str:
    arrays = numbers._asdict()
    known = {name: len(array) for name, array in arrays.items()}
    lengths = {f"old_{name}": count + count // SPARE_DIVISOR + SPARE_ITEMS for name, count in known.items()}
    family = FamilySegment.create(MOVED_FAMILY, lengths, epoch, owner)
    family.column("known")[:] = list(known.values())
    for name, array in arrays.items():
        family.column(name)[: known[name]] = array
    family.close()
    return family.name
