"""Read-only access to the catalogue, by column or by item.

Readers must stay within the `CatalogueCounts` of the message they are handling. Later pages may be
unallocated, and reading them would allocate memory.
"""

import copy
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.codec import attribute_name, decode_predicate, single_texts
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue
from pubsub_cluster.shm.catalogue.rows import id_ranges
from pubsub_cluster.shm.catalogue.store import FAMILY, CatalogueColumns, CatalogueCounts, view_columns
from pubsub_cluster.shm.catalogue.writer import CatalogueWriter
from pubsub_cluster.shm.segments.family import FamilySegment

GATHERED_SIZE_BYTES_MAX = 1 << 20  # gathering takes 16 bytes of indices per byte
COPY_BY_SIZE_BYTES_MIN = 8_192  # from here on, copying whole ids of one size at a time may pay
ALIKE_PREDICATES_MIN = 16  # fewer are decoded faster one by one
_CONSTANTS = Predicate._fields.index("constants")


class CatalogueReader:
    """A read-only view of a catalogue; made by `attach`, `of` or `over`.

    Attributes
    ----------
    columns : CatalogueColumns
        Read-only columns over the full capacity.
    capacity : CatalogueCounts
    """

    def __init__(
        self, columns: CatalogueColumns, capacity: CatalogueCounts, family: FamilySegment | None = None
    ) -> None:
        self._family = family
        self.columns = columns
        self._views = CatalogueColumns._make(
            column.data for column in columns
        )  # their items are quicker to read
        self.capacity = capacity
        self._written: list[Predicate | None] = []
        self._remembered: dict[int, Predicate] | None = None

    @classmethod
    def attach(cls, name: str) -> CatalogueReader:
        """Attach a shared catalogue by its segment's name; raises `SegmentError`."""
        return cls.of_family(FamilySegment.attach(FAMILY, name))

    @classmethod
    def of(cls, writer: CatalogueWriter) -> CatalogueReader:
        """Read the catalogue of a writer in this process."""
        return cls.of_family(writer.store.family)

    @classmethod
    def beside(cls, writer: CatalogueWriter) -> CatalogueReader:
        """Like `of`, but take text predicates from the writer, since decoding them is much of a build."""
        reader = cls.of(writer)
        reader._written = writer.predicates
        return reader

    @classmethod
    def over(cls, packed: PackedCatalogue) -> CatalogueReader:
        """Read a packed catalogue in place, in memory or in a mapped file."""
        columns: dict[str, Any] = {name: column.view() for name, column in packed.columns.items()}
        columns["removed_version"] = np.zeros(packed.counts.rows, np.int64)
        for column in columns.values():
            column.flags.writeable = False
        return cls(CatalogueColumns(**columns), packed.counts)

    @classmethod
    def of_family(cls, family: FamilySegment) -> CatalogueReader:
        """Read a segment that is open already."""
        return cls(view_columns(family, writable=False), CatalogueCounts(**family.lengths), family)

    @property
    def name(self) -> str:
        """Name of the segment; empty where there is none."""
        return "" if self._family is None else self._family.name

    def predicate(self, predicate_idx: int) -> Predicate:
        """Return a predicate."""
        # A slice, because another thread may be freeing the list of a catalogue that has been replaced.
        for written in self._written[predicate_idx : predicate_idx + 1]:
            if written is not None and written.kind is PredicateKind.TEXT:
                return written
        attribute = self._views.predicate_attribute[predicate_idx]
        other = self._views.predicate_other[predicate_idx]
        return decode_predicate(
            self._views,
            predicate_idx,
            None if attribute < 0 else self.attribute_name(attribute),
            None if other < 0 else self.attribute_name(other),
        )

    def predicates(self, numbers: I4) -> list[Predicate]:
        """Return many predicates. Of those that differ only in a word, only one is decoded as a whole."""
        wanted: list[int] = numbers.tolist()
        if self._written or len(wanted) < ALIKE_PREDICATES_MIN:
            return list(map(self.predicate, wanted))
        known = {} if self._remembered is None else self._remembered
        new = np.array([number for number in wanted if number not in known], np.int64)
        fields_of: dict[Any, list[Any]] = {}
        for number, text, rest in single_texts(self.columns, new):
            if (fields := fields_of.get(rest)) is None:
                fields = fields_of[rest] = list(self.predicate(number))
            fields[_CONSTANTS] = ((ValueKind.TEXT, text),)
            known[number] = Predicate._make(fields)
        known.update({number: self.predicate(number) for number in new.tolist() if number not in known})
        return [known[number] for number in wanted]

    def remembering(self) -> CatalogueReader:
        """Return a reader that keeps what `predicates` and `normal_form` have decoded, for one job."""
        reader = copy.copy(self)
        reader._remembered = {}
        return reader

    def normal_form(self, row: int) -> NormalForm:
        """Return a row's expression; predicates are renumbered in order of first use."""
        columns = self.columns
        numbers: dict[int, int] = {}

        def renumbered(literal: int) -> int:
            return 2 * numbers.setdefault(literal >> 1, len(numbers)) + (literal & 1)

        first_clause, stop_clause = columns.clause_start[row : row + 2].tolist()
        bounds = columns.literal_start[first_clause >> 1 : (stop_clause >> 1) + 1].tolist()
        codes = [columns.literal[first:stop].tolist() for first, stop in pairwise(bounds)]
        if stop_clause & 1:
            program = tuple(code if code < 0 else renumbered(code) for code in codes[0])
            return NormalForm(self._predicates(numbers), None, program)
        clauses = [tuple(sorted(renumbered(code) for code in clause)) for clause in codes]
        return NormalForm(self._predicates(numbers), tuple(clauses))

    def attribute_name(self, attribute_idx: int) -> str:
        """Return an attribute's name."""
        return attribute_name(self._views, attribute_idx)

    def owner_name(self, owner_idx: int) -> str:
        """Return an owner's name."""
        columns = self.columns
        return self._text(columns.owner_name_start[owner_idx], columns.owner_name_size[owner_idx])

    def subscription_id(self, row: int) -> str:
        """Return the text id of a row's subscription."""
        return self.id_bytes(row).decode()

    def id_bytes(self, row: int) -> bytes:
        """Return the UTF-8 of a row's text id."""
        first, stop = self.columns.id_start[row : row + 2].tolist()
        return self.columns.id_text[first:stop].tobytes()

    def id_sizes(self, rows: I4) -> I8:
        """Return the bytes in each row's text id."""
        return id_ranges(self.columns, rows)[1]

    def subscription_ids(self, rows: I4, skip_bytes: int = 0) -> tuple[I8, bytes]:
        """Return the text ids of many rows at once, each without its first `skip_bytes`.

        Parameters
        ----------
        rows : int32[m]

        Returns
        -------
        offsets : int64[m + 1]
        text : bytes
            UTF-8; the id of ``rows[i]`` is ``text[offsets[i]:offsets[i + 1]]``.
        """
        start, sizes = id_ranges(self.columns, rows)
        if skip_bytes:
            start, sizes = start + skip_bytes, sizes - skip_bytes
        offsets = np.zeros(len(rows) + 1, np.int64)
        np.cumsum(sizes, out=offsets[1:])
        if offsets[-1] >= COPY_BY_SIZE_BYTES_MIN:
            distinct = np.flatnonzero(np.bincount(sizes)).tolist()
            # In units of one byte gathered by its index: 8 per id, and a pass over all ids per size.
            if 8 * len(rows) + len(distinct) * (len(rows) // 8 + 2_000) < offsets[-1]:
                text = np.empty(offsets[-1], np.uint8)
                for size in filter(None, distinct):
                    chosen = np.flatnonzero(sizes == size)
                    _windows(text, size)[offsets[chosen]] = _windows(self.columns.id_text, size)[
                        start[chosen]
                    ]
                return offsets, text.tobytes()
        if offsets[-1] > GATHERED_SIZE_BYTES_MAX and len(rows) > 1:
            halves = np.array_split(rows, 2)
            return offsets, b"".join([self.subscription_ids(half, skip_bytes)[1] for half in halves])
        id_byte = np.repeat(start - offsets[:-1], sizes) + np.arange(offsets[-1])
        return offsets, self.columns.id_text[id_byte].tobytes()

    def close(self) -> None:
        """Release the segment; columns stay valid."""
        if self._family is not None:
            self._family.close()

    def _predicates(self, numbers: dict[int, int]) -> tuple[Predicate, ...]:
        known = {} if self._remembered is None else self._remembered
        return tuple([known.get(one) or known.setdefault(one, self.predicate(one)) for one in numbers])

    def _text(self, start: np.int64, size: np.int32) -> str:
        return self.columns.heap[int(start) : int(start) + int(size)].tobytes().decode()


class SomePredicates(Sequence[Predicate]):
    """The predicates with some numbers, each decoded when it is read."""

    def __init__(self, catalogue: CatalogueReader, numbers: I4) -> None:
        self._catalogue, self._numbers = catalogue, numbers

    def __len__(self) -> int:
        return len(self._numbers)

    def __getitem__(self, at: Any) -> Any:
        return self._catalogue.predicate(self._numbers.item(at))


def _windows(data: U1, size: int) -> npt.NDArray[np.void]:
    """Return a view whose item i is ``data[i:i + size]``."""
    return np.ndarray(len(data) - size + 1, f"V{size}", data, strides=(1,))
