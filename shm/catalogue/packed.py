"""A catalogue as dense columns, for files: its live rows as `shm.catalogue.copy` leaves them."""

from __future__ import annotations

import itertools
from typing import Any, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.shm.catalogue.codec import decode_predicate
from pubsub_cluster.shm.catalogue.copy import copy_live_rows
from pubsub_cluster.shm.catalogue.store import FAMILY, CatalogueColumns, CatalogueCounts, CatalogueStore
from pubsub_cluster.shm.segments.family import FamilySegment

Arrays: TypeAlias = dict[str, npt.NDArray[Any]]


class PackedCatalogue(NamedTuple):
    """Live rows, packed.

    Attributes
    ----------
    counts : CatalogueCounts
    columns : dict of str to array
        As in `CatalogueColumns`, each of the length that `counts` gives; all but ``removed_version``.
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


def packed_ids(packed: PackedCatalogue) -> list[str]:
    """Return the id of each row."""
    text, starts = packed.columns["id_text"], packed.columns["id_start"][: packed.counts.rows + 1]
    if text.all():  # splitting is several times as fast as slicing
        return np.insert(text, starts[1:].astype(np.int64), 0).tobytes().decode().split("\0")[:-1]
    data = text.tobytes()
    return [data[first:stop].decode() for first, stop in itertools.pairwise(starts.tolist())]


def known_items(
    columns: CatalogueColumns, counts: CatalogueCounts
) -> tuple[dict[Predicate, int], dict[str, int], dict[str, int]]:
    """Rebuild a writer's dictionaries of predicates, attributes and owners."""
    attributes = _names(columns, columns.attribute_name_start, columns.attribute_name_size, counts.attributes)
    owners = _names(columns, columns.owner_name_start, columns.owner_name_size, counts.owners)
    name_of = [*attributes, None]  # the last one, -1, is none
    attribute = columns.predicate_attribute[: counts.predicates].tolist()
    other = columns.predicate_other[: counts.predicates].tolist()
    views = CatalogueColumns._make(column.data for column in columns)  # their items are quicker to read
    literals = {
        decode_predicate(views, number, name_of[first], name_of[second]): 2 * number
        for number, (first, second) in enumerate(zip(attribute, other, strict=True))
    }
    return literals, attributes, owners


def _names(columns: CatalogueColumns, start: I8, size: I4, count: int) -> dict[str, int]:
    bounds = zip(start[:count].tolist(), size[:count].tolist(), strict=True)
    texts = (columns.heap[first : first + size_bytes].tobytes().decode() for first, size_bytes in bounds)
    return {text: number for number, text in enumerate(texts)}
