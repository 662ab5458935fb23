"""Appends packed catalogues to a catalogue, deduplicating predicates and owners.

Rows are copied with array operations; each predicate of each input costs a few microseconds in Python.
"""

import numpy as np

from pubsub_cluster.base.arrays import U8
from pubsub_cluster.shm.catalogue.copy import read_rows, renumbered
from pubsub_cluster.shm.catalogue.draft import Draft, NumberedRows, Slices
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, decoded_predicates, names_of
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import blocks_of
from pubsub_cluster.shm.catalogue.store import CatalogueCounts
from pubsub_cluster.shm.catalogue.writer import CatalogueWriter


def append_packed(writer: CatalogueWriter, packed: PackedCatalogue, handles: U8 | None = None) -> int:
    """Append the rows of a packed catalogue, in their order; return the row of the first one.

    Parameters
    ----------
    writer : CatalogueWriter
    packed : PackedCatalogue
        In memory or in a mapped file.
    handles : uint64[rows], optional
        Replacement handles.

    Raises
    ------
    LimitError, SegmentError
        They do not fit; some of them may have been appended.
    """
    columns, counts = CatalogueReader.over(packed).columns, packed.counts
    attributes, owners = (
        names_of(columns, "attribute", slice(counts.attributes)),
        names_of(columns, "owner", slice(counts.owners)),
    )
    predicates, literals = decoded_predicates(columns, np.arange(counts.predicates), attributes), list[int]()
    first_row = writer.counts().rows
    for block in blocks_of(counts.rows):
        rows = np.arange(block.start, block.stop, dtype=np.int32)
        read = read_rows(columns, counts.windows, rows).numbered
        if handles is not None:
            read = read._replace(handles=handles[block])

        def collect(draft: Draft, read: NumberedRows = read) -> tuple[Slices, CatalogueCounts]:
            literals[:] = literals or draft.number_predicates(predicates)  # again, it could store some twice
            literal_of = np.array(literals, np.int32)
            owner_of = np.array([draft.number_of_owner(name) for name in owners], np.int32)
            numbered = renumbered(read, writer.counts().rows, literal_of, owner_of)
            return draft.slices_of(numbered, writer.columns)

        writer.write(collect)
    return first_row
