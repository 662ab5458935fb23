"""A layout: an immutable index of the catalogue, stored as the ``layout`` family of columns.

Clauses are found by hashing, and not through a tree, because each level of a tree is a dependent load,
whereas all hash probes of an event can be prefetched. Trees are used only inside large clause clusters.

Predicates are numbered so that *points* (one label) come first, by attribute and label, then bits, then all
others. The first two have a *flag*, set while an event that satisfies them is matched.

There are two access paths, both ending at sections of the blob (`shm.index.blob`):

- *Slots*: in order, one per point, one per bit, one "present" slot per attribute and one "always" slot.
  `access_start` maps a slot to its clause clusters, each of which belongs to a partition.
- *Tables*: each part of a table contributes a digit (a label's point, or a cell) to the key ``sum(digit *
  part_multiplier) - table_offset``, which is looked up directly or by hashing with linear probing. A table is
  anchored at one of its attributes. `partition_of` gives a key's partition.

The arrays are read-only, in both private and shared memory.
"""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8, U1, U8
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.index.code_space import TEST_WIDTH, CodeSpaces
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.segment import Owner
from pubsub_cluster.system.fault_points import fault_point

LAYOUT_INFO = (
    "generation",
    "version",
    "cluster_entries_max",
    "flag_count",
    "has_fronts",
    *CatalogueCounts._fields,
    "complete_until_us",
)
INFO_SIZE = 16

COMPUTED = -1
"""In `attribute_catalogue`: a computed attribute (`tuner.model.computed`). These come last."""
COMPUTED_WORDS = 4
"""An item of `computed`: the attribute, a row with the check, the number of its part, and these flags."""
IS_TERM, OF_ONE_TENANT = 1, 2

PREPARED_FROM_TEXTS, PREPARED_FROM_CONSTANTS, PREPARED_FROM_LITERALS = 256, 65_536, 32_768


class LayoutView(NamedTuple):
    """The columns of a layout; lengths and meanings as in `shm.segments.columns`, family "layout"."""

    info: I8
    attribute_catalogue: I4
    number_start: I4
    number_whole: I8
    number_part: F8
    text_start: I4
    text_offset: I8
    text_bytes: U1
    text_prefix: U8
    label_start: I8
    row_catalogue: I4
    row_many: U1
    predicate_test: I4
    set_start: I4
    set_label: I4
    bit_catalogue: I4
    attribute_point: I4
    point_base: I8
    label_point: I4
    flag_base: I8
    flag_start: I4
    flag_test: I4
    slice_start: I4
    slice_label: I4
    attribute_table: I4
    table_part: I4
    part_code: I4
    part_multiplier: I8
    table_offset: I8
    table_area: I8
    table_size: I8
    table_places: I8
    table_mode: U1
    table_direct: I4
    table_hash: I8
    table_cost: F8
    table_entries: I8
    access_start: I4
    cluster_start: I8
    cluster_partition: I4
    cluster_attribute: I4
    cluster_blob: I4
    partition_cost: F8
    program_start: I4
    program_code: I4
    program_row: I4
    computed: I4
    prepared: U1

    @property
    def generation(self) -> int:
        """Number of the layout."""
        return self._info("generation")

    @property
    def version(self) -> int:
        """Catalogue version that the layout was built from: rows removed by then are not in it."""
        return self._info("version")

    @property
    def cluster_entries_max(self) -> int:
        """Entries of the largest section."""
        return self._info("cluster_entries_max")

    @property
    def flag_count(self) -> int:
        """Predicates with a flag: points, bits and chosen tests."""
        return self._info("flag_count")

    @property
    def has_fronts(self) -> bool:
        """Whether any section has a block prefilter."""
        return bool(self._info("has_fronts"))

    @property
    def counts(self) -> CatalogueCounts:
        """The part of the catalogue that the layout covers; later rows are the delta."""
        return CatalogueCounts(*(self._info(name) for name in CatalogueCounts._fields))

    @property
    def complete_until_us(self) -> int:
        """When the validity begins of the first row that was left out as distant."""
        return self._info("complete_until_us") or INT64_MAX

    @property
    def spaces(self) -> CodeSpaces:
        """The code spaces that the labels belong to."""
        return CodeSpaces(*(getattr(self, name) for name in CodeSpaces._fields))

    @property
    def triggers(self) -> dict[int, int]:
        """By bit: which choice of a pattern's needles is the rarest, where the builder has chosen one."""
        first = int(self.attribute_point[-1])
        choice = self.predicate_test.reshape(-1, TEST_WIDTH)[first : first + len(self.bit_catalogue), 2]
        bits = np.flatnonzero(choice >= 0)
        return dict(zip(bits.tolist(), choice[bits].tolist(), strict=True))

    @property
    def size_bytes(self) -> int:
        """Bytes of all columns."""
        return sum(column.nbytes for column in self)

    def _info(self, name: str) -> int:
        return int(self.info[LAYOUT_INFO.index(name)])


LayoutArrays = LayoutView
"""What the builder returns: the same columns in private memory."""


def computed_name(number: int) -> str:
    """Return the name under which a layout's computed attribute is shown; they count from 0."""
    return f"(computed {number + 1})"


def frozen[ArrayT: npt.NDArray[Any]](array: ArrayT) -> ArrayT:
    """Return a read-only view; kernels are compiled for read-only inputs only."""
    view = array.view()
    view.flags.writeable = False
    return view


def freeze_layout(arrays: LayoutArrays) -> LayoutArrays:
    """Return the same columns read-only, as a segment gives them."""
    views: list[Any] = [frozen(column) for column in arrays]
    return LayoutView(*views)


def is_worth_preparing(layout: LayoutView, catalogue: CatalogueReader) -> bool:
    """Return whether filling the column ``prepared`` would save each reader more than a few milliseconds."""
    kinds = catalogue.columns.predicate_kind[: layout.counts.predicates]
    constant_count = len(layout.number_whole) + len(layout.text_prefix)
    return (
        int(np.count_nonzero(kinds >= PredicateKind.TEXT)) > PREPARED_FROM_TEXTS
        or constant_count > PREPARED_FROM_CONSTANTS
        or (len(layout.bit_catalogue) > 0 and layout.counts.literals > PREPARED_FROM_LITERALS)
    )


def layout_info(
    generation: int,
    version: int,
    counts: CatalogueCounts,
    cluster_entries_max: int,
    flag_count: int,
    has_fronts: bool = False,
    complete_until_us: int = INT64_MAX,
) -> I8:
    """Return the column `info`."""
    info = np.zeros(INFO_SIZE, np.int64)
    until_us = 0 if complete_until_us == INT64_MAX else complete_until_us  # as in older layouts
    values = (generation, version, cluster_entries_max, flag_count, has_fronts, *counts, until_us)
    info[: len(values)] = values
    return info


def empty_layout(generation: int = 0, partition_count: int = 1) -> LayoutArrays:
    """Return the layout of an empty catalogue."""
    start4, start8 = np.zeros(1, np.int32), np.zeros(1, np.int64)
    none1, none4 = np.zeros(0, np.uint8), np.zeros(0, np.int32)
    none8, none_f = np.zeros(0, np.int64), np.zeros(0, np.float64)
    columns = LayoutView(
        info=layout_info(generation, 0, CatalogueCounts(*([0] * len(CatalogueCounts._fields))), 0, 0),
        attribute_catalogue=none4,
        number_start=start4,
        number_whole=none8,
        number_part=none_f,
        text_start=start4,
        text_offset=start8,
        text_bytes=none1,
        text_prefix=np.zeros(0, np.uint64),
        label_start=start8,
        row_catalogue=none4,
        row_many=none1,
        predicate_test=none4,
        set_start=start4,
        set_label=none4,
        bit_catalogue=none4,
        attribute_point=start4,
        point_base=none8,
        label_point=none4,
        flag_base=none8,
        flag_start=start4,
        flag_test=none4,
        slice_start=start4,
        slice_label=none4,
        attribute_table=start4,
        table_part=start4,
        part_code=none4,
        part_multiplier=none8,
        table_offset=none8,
        table_area=none8,
        table_size=none8,
        table_places=none8,
        table_mode=none1,
        table_direct=none4,
        table_hash=none8,
        table_cost=none_f,
        table_entries=none8,
        access_start=np.zeros(2, np.int32),
        cluster_start=none8,
        cluster_partition=none4,
        cluster_attribute=none4,
        cluster_blob=none4,
        partition_cost=np.zeros(partition_count, np.float64),
        program_start=start4,
        program_code=none4,
        program_row=none4,
        computed=none4,
        prepared=none1,
    )
    return freeze_layout(columns)


def layout_lengths(arrays: LayoutArrays) -> dict[str, int]:
    """Return the lengths of the family "layout" that hold these arrays."""
    return {
        "attributes": len(arrays.attribute_catalogue),
        "numbers": len(arrays.number_whole),
        "texts": len(arrays.text_prefix),
        "text_bytes": len(arrays.text_bytes),
        "rows": len(arrays.row_catalogue),
        "predicates": len(arrays.predicate_test) // 4,
        "sets": len(arrays.set_start) - 1,
        "set_labels": len(arrays.set_label),
        "bits": len(arrays.bit_catalogue),
        "slots": len(arrays.access_start) - 1,
        "point_labels": len(arrays.label_point),
        "flag_labels": len(arrays.flag_start) - 1,
        "flag_tests": len(arrays.flag_test),
        "slices": len(arrays.slice_label),
        "tables": len(arrays.table_mode),
        "parts": len(arrays.part_code),
        "direct": len(arrays.table_direct),
        "entries": len(arrays.table_hash) // 2,
        "clusters": len(arrays.cluster_partition),
        "blob_words": len(arrays.cluster_blob),
        "partitions": len(arrays.partition_cost),
        "programs": len(arrays.program_row),
        "codes": len(arrays.program_code),
        "computed": len(arrays.computed) // COMPUTED_WORDS,
        "prepared_bytes": len(arrays.prepared),
    }


@fault_point("layout.write")
def move_layout(columns: list[Any], lengths: dict[str, int], generation: int, owner: Owner) -> FamilySegment:
    """Move a layout into a new shared segment; complete when this returns.

    Each array is released once copied, to avoid holding the layout twice.

    Parameters
    ----------
    columns : list of arrays
        As in `LayoutView`; empty afterwards.
    lengths : dict of str to int
        Their `layout_lengths`.
    generation : int
    owner : Owner
        The owning process.

    Returns
    -------
    FamilySegment
        ``.name`` to announce, ``.unlink()`` when no batch needs the generation any more.

    Raises
    ------
    SegmentError
        There is not enough shared memory, or the generation exists.
    """
    made = FamilySegment.create("layout", lengths, generation, owner, reserve=False)
    try:
        for name in reversed(LayoutView._fields):
            made.reserve_column(name, 0, len(columns[-1]))
            made.column(name)[:] = columns.pop()
    except BaseException:
        made.unlink()
        raise
    return made


@fault_point("layout.attach")
def attach_layout(name: str) -> LayoutView:
    """Map the layout in segment `name`; the arrays keep the map alive, also after the segment is unlinked.

    Raises
    ------
    SegmentError
        Missing, foreign, of another version or size.
    """
    segment = FamilySegment.attach("layout", name)
    columns: list[Any] = [segment.column(name) for name in LayoutView._fields]
    segment.close()
    return LayoutView(*columns)
