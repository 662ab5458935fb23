"""What matching derives from a layout: string automata and their gate, hash tables of constants and screens.

For a large catalogue that takes seconds. So the process that builds a layout stores it in the layout's column
``prepared``, and all that match with it share that copy. The column is a cache: it depends on this code, on
Unicode's tables and on the stemmers, so a reader with other ones derives it again.

The column starts with the size of a MessagePack description, and that. Each array in the description is a
reference to the bytes that follow it.
"""

import unicodedata
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
import Stemmer

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.base.installation import are_unchanged
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.blob import HEAD_DIRECTORY
from pubsub_cluster.shm.index.layout import LayoutView, frozen
from pubsub_cluster.workers.checks.answers import ReadyScreens
from pubsub_cluster.workers.checks.deferred import DeferredPlan, plan_deferred
from pubsub_cluster.workers.encoding.gate import GatePlan, plan_gate, tenants_of_bits
from pubsub_cluster.workers.encoding.lookups import LookupTables, lookup_tables
from pubsub_cluster.workers.kernels._sources import imported_sources, source_digest
from pubsub_cluster.workers.strings.bits import BitsPlan, plan_bits

_ALIGN_BYTES, _SIZE_BYTES = 64, 8


class Prepared(NamedTuple):
    """The read-only arrays for matching with a layout. The last two fields are those of `MatchTables`."""

    bits: BitsPlan
    gate: GatePlan
    lookup: LookupTables
    deferred: DeferredPlan
    many_max: int
    has_labels: bool


def prepared_for(catalogue: CatalogueReader, layout: LayoutView) -> Prepared:
    """Return views of a layout's column ``prepared`` if this code wrote it; otherwise derive them."""
    stored = _unpacked(layout.prepared) if len(layout.prepared) else None
    return stored or _derived(catalogue, layout)


def with_prepared(catalogue: CatalogueReader, layout: LayoutView) -> LayoutView:
    """Return a layout with its column ``prepared``."""
    return layout if _key() is None else layout._replace(prepared=_packed(_derived(catalogue, layout)))


def _derived(catalogue: CatalogueReader, layout: LayoutView) -> Prepared:
    tenants = tenants_of_bits(
        catalogue, layout.row_catalogue, layout.bit_catalogue, layout.attribute_catalogue
    )
    bits = plan_bits(catalogue.predicates(layout.bit_catalogue), layout.triggers, tenants)
    return Prepared(
        bits,
        plan_gate(catalogue, layout.row_catalogue, layout.bit_catalogue, bits.sources),
        lookup_tables(layout.spaces, layout.predicate_test),
        plan_deferred(catalogue, layout),
        int(layout.row_many.max(initial=0)),
        _needs_labels(layout),
    )


def _needs_labels(layout: LayoutView) -> bool:
    """Return whether the kernel reads labels: for a test without a flag, or in a directory."""
    if 4 * layout.flag_count < len(layout.predicate_test):
        return True
    # All ranges have flags. No word of the blob is less than the head of a directory.
    return len(layout.flag_test) > 0 and int(layout.cluster_blob.min(initial=0)) == HEAD_DIRECTORY


@cache
def _key() -> list[str] | None:
    """Return what the column depends on; None if the source files are absent or have been replaced."""
    source = Path(__file__)
    try:
        if are_unchanged(imported_sources(source)):
            return [source_digest(source), unicodedata.unidata_version, Stemmer.version()]
    except OSError:  # a frozen application
        pass
    return None


def _aligned(size_bytes: int) -> int:
    return size_bytes + -size_bytes % _ALIGN_BYTES


def _packed(prepared: Prepared) -> U1:
    arrays: list[tuple[int, np.ndarray]] = []
    end = 0

    def reference(array: np.ndarray) -> msgspec.msgpack.Ext:
        nonlocal end
        start, end = end, _aligned(end + array.nbytes)
        arrays.append((start, array))
        return msgspec.msgpack.Ext(0, msgspec.msgpack.encode((start, array.nbytes, array.dtype.str)))

    description = msgspec.msgpack.encode((_key(), prepared), enc_hook=reference)
    head = len(description).to_bytes(_SIZE_BYTES, "little") + description
    column = np.zeros(_aligned(len(head)) + end, np.uint8)
    column[: len(head)] = np.frombuffer(head, np.uint8)
    for start, array in arrays:
        column[_aligned(len(head)) + start :][: array.nbytes].view(array.dtype)[:] = array
    return frozen(column)


def _unpacked(column: U1) -> Prepared | None:
    stop = _SIZE_BYTES + int.from_bytes(column[:_SIZE_BYTES].tobytes(), "little")
    key, fields = msgspec.msgpack.decode(column[_SIZE_BYTES:stop].data, type=tuple[Any, msgspec.Raw])
    if key != _key():
        return None

    def array(_: int, reference: memoryview) -> np.ndarray:
        start, size_bytes, dtype = msgspec.msgpack.decode(reference)
        found: np.ndarray = column[_aligned(stop) + start :][:size_bytes].view(dtype)
        return frozen(found)

    bits, gate, lookup, (mask, screens), *rest = msgspec.msgpack.decode(fields, ext_hook=array)
    plans = BitsPlan.from_lists(bits), GatePlan.from_lists(gate)
    return Prepared(*plans, LookupTables(*lookup), DeferredPlan(mask, ReadyScreens(*screens)), *rest)
