"""A catalogue as dense columns, for files: its live rows as `shm.catalogue.copy` leaves them."""

import itertools
from typing import Any, Literal, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.readings import NAME_ERRORS
from pubsub_cluster.shm.catalogue.codec import decode_predicate
from pubsub_cluster.shm.catalogue.copy import copy_live_rows
from pubsub_cluster.shm.catalogue.store import FAMILY, CatalogueColumns, CatalogueCounts, CatalogueStore
from pubsub_cluster.shm.segments.family import FamilySegment

type Arrays = dict[str, npt.NDArray[Any]]


class PackedCatalogue(NamedTuple):
    """Live rows, packed.

    Attributes
    ----------
    counts : CatalogueCounts
    columns : dict of str to array
        As in `CatalogueColumns`, each of the length that `counts` gives; ``removed_version`` only
        if there are dead rows too.
    """

    counts: CatalogueCounts
    columns: Arrays


def pack_catalogue(columns: CatalogueColumns, counts: CatalogueCounts, version: int) -> PackedCatalogue:
    """Return the rows below ``counts.rows`` that are not removed at `version`, and what they need."""
    store = CatalogueStore(FamilySegment.private(FAMILY, counts._asdict()))
    made, _ = copy_live_rows(columns, counts, version, store)
    used = store.used(made)
    del used["removed_version"]
    return PackedCatalogue(made, used)


def pack_rows(columns: CatalogueColumns, counts: CatalogueCounts, rows: I4) -> PackedCatalogue:
    """Return some rows, even if they have been removed, and only what they need."""
    removed = np.ones(counts.rows, np.int64)
    removed[rows] = 0
    return pack_catalogue(columns._replace(removed_version=removed), counts, 1)


def packed_ids(packed: PackedCatalogue) -> list[str]:
    """Return the id of each row."""
    text, starts = packed.columns["id_text"], packed.columns["id_start"][: packed.counts.rows + 1]
    if text.all():  # splitting is several times as fast as slicing
        return np.insert(text, starts[1:].astype(np.int64), 0).tobytes().decode().split("\0")[:-1]
    data = text.tobytes()
    return [data[first:stop].decode() for first, stop in itertools.pairwise(starts.tolist())]


def decoded_predicates(columns: CatalogueColumns, numbers: I8, attributes: list[str]) -> list[Predicate]:
    """Return the predicates with these numbers, given the names of all attributes."""
    name_of = [*attributes, None]  # the last one, -1, is none
    named = (column[numbers].tolist() for column in (columns.predicate_attribute, columns.predicate_other))
    views = CatalogueColumns._make(column.data for column in columns)  # their items are quicker to read
    return [
        decode_predicate(views, number, name_of[first], name_of[second])
        for number, first, second in zip(numbers.tolist(), *named, strict=True)
    ]


def names_of(columns: CatalogueColumns, kind: Literal["attribute", "owner"], numbers: slice) -> list[str]:
    """Return the names of some attributes or owners."""
    start, size = (getattr(columns, f"{kind}_name_{part}")[numbers].tolist() for part in ("start", "size"))
    heap = columns.heap.data
    return [
        str(heap[first : first + size_bytes], "utf-8", NAME_ERRORS)
        for first, size_bytes in zip(start, size, strict=True)
    ]
