"""Prepares an append to the catalogue, so that the append can be rolled back if it does not fit.

A new rule may add predicates, constants and names as well as its row, and any of their pools may be full. A
draft collects these additions before the writer stores them, so that a refused rule leaves nothing behind.
"""

from array import array
from collections.abc import Iterator, Sequence
from itertools import chain, groupby
from operator import attrgetter
from typing import Any, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.compiler.form_columns import FORMS_MIN, FormColumns, taken
from pubsub_cluster.language.compiler.vocabulary import UNNUMBERED, Form, NumberedForm, Vocabulary
from pubsub_cluster.language.predicate import READING_OF_KIND, NormalForm, Predicate
from pubsub_cluster.language.readings import NAME_ERRORS, hidden_name
from pubsub_cluster.language.values import encode_texts
from pubsub_cluster.shm.catalogue.bulk import RowColumns, numbered_literals
from pubsub_cluster.shm.catalogue.codec import (
    CONSTANT_COLUMNS,
    PREDICATE_COLUMNS,
    Heap,
    Record,
    encode_predicates,
)
from pubsub_cluster.shm.catalogue.interning import PredicateNumbers
from pubsub_cluster.shm.catalogue.owners import OwnerNumbers
from pubsub_cluster.shm.catalogue.store import CatalogueColumns, CatalogueCounts, CatalogueStore

Slices: TypeAlias = list[tuple[npt.NDArray[Any], int, npt.NDArray[Any]]]
_Table: TypeAlias = tuple[Sequence[str], int, Sequence[Record]]  # columns, first item, a record per item
_numbers_of, _pseudo_predicate_of = attrgetter("numbers"), attrgetter("pseudo_predicate")


class NumberedRows(NamedTuple):
    """Rows with everything numbered, ready to be written column by column."""

    handles: Any
    owners: Any
    window_rows: Any
    window_from: Any
    window_until: Any
    id_sizes: Any
    id_bytes: bytes
    clause_counts: Any
    literal_counts: Any
    literals: Any
    program_rows: Any


NO_ROWS = NumberedRows((), (), (), (), (), (), b"", (), (), (), ())


class NewRow(NamedTuple):
    """A subscription to append.

    Attributes
    ----------
    handle : int
    subscription_id : str
    owner : str or None
        None disables notifications (row owner -1).
    form : Form
    valid_from, valid_until : int or None
        Half-open validity window in microseconds since the epoch; None is unbounded.
    """

    handle: int
    subscription_id: str
    owner: str | None
    form: Form
    valid_from: int | None = None
    valid_until: int | None = None


class NewRows(NamedTuple):
    """Subscriptions to append, at least one, field by field of `NewRow`."""

    handles: Sequence[int]
    subscription_ids: Sequence[str]
    owners: Sequence[str | None]
    forms: Sequence[Form]
    valid_from: Sequence[int | None]
    valid_until: Sequence[int | None]


class StoredPredicates(tuple[Predicate, ...]):
    """The predicates of a form, with the positive literals that one catalogue has given them."""

    literals: list[int]
    numberer: object


def capacity_needed(new_row: NewRow) -> CatalogueCounts:
    """Return the most space that a row can need, assuming it shares nothing."""
    form = new_row.form
    if isinstance(form, NumberedForm):
        form = form.normal_form()
    needed = forms_capacity([form])
    return needed._replace(
        rows=1,
        windows=int(new_row.valid_from is not None or new_row.valid_until is not None),
        id_bytes=len(new_row.subscription_id.encode()),
        heap=needed.heap + len((new_row.owner or "").encode()),
        owners=1,
    )


def forms_capacity(forms: Sequence[NormalForm]) -> CatalogueCounts:
    """Return the most space that the clauses and predicates of some forms can need."""
    clause_count = literal_count = predicate_count = value_count = heap = 0
    names: list[str] = []
    for predicates, clauses, program in forms:
        predicate_count += len(predicates)
        clause_count += 1 if clauses is None else len(clauses)
        literal_count += len(program) if clauses is None else sum(map(len, clauses))
        for _, name, kind, lo, hi, _, _, constants, _, _, other, _, stemmed, also_in in predicates:
            if name is not None:
                names.append(name)
            if other is not None:
                names.append(other)
            elif reading := READING_OF_KIND.get(constants[0][0] if constants else kind):
                names.append(hidden_name(reading, name))
            if also_in:
                names += also_in
                value_count += len(also_in)
            if lo is not None:
                value_count += 1
                heap += len(lo) if type(lo) is bytes else 0
            if hi is not None:
                value_count += 1
                heap += len(hi) if type(hi) is bytes else 0
            if stemmed is not None:
                value_count += 1
                heap += len(stemmed.encode())
            for _, value in constants:
                value_count += 1
                heap += len(value) if type(value) is bytes else 0
    heap += len("".join(names).encode(errors=NAME_ERRORS))
    return CatalogueCounts(
        0, 0, 0, clause_count, literal_count, predicate_count, value_count, heap, len(names), 0
    )


def _runs(forms: Sequence[Form]) -> Iterator[tuple[Vocabulary | None, list[Any]]]:
    """Yield the consecutive forms of each vocabulary; a `NormalForm` has none."""
    for vocabulary, run in groupby(forms, lambda one: one.vocabulary if type(one) is NumberedForm else None):
        yield vocabulary, list(run)


class Draft:
    """Collects the new items of one append, with rollback. It only reads `owners`."""

    def __init__(
        self,
        counts: CatalogueCounts,
        literals: PredicateNumbers,
        attributes: dict[str, int],
        owners: OwnerNumbers | dict[str, int],
    ) -> None:
        self._counts = counts
        self._literals = literals
        self._attributes = attributes
        self._owners = owners
        self._heap = Heap(counts.heap)
        self._vocabularies: list[Vocabulary] = []  # those that cached new predicate numbers
        self.new_predicates: list[Predicate] = []
        self._new_attributes: dict[str, Record] = {}  # heap start and size, by name
        self.new_owners: dict[str, int] = {}
        self._owner_records: list[Record] = []

    def forget(self) -> None:
        """Undo all interning."""
        for vocabulary in self._vocabularies:
            vocabulary.forget_literals()
        self._literals.forget(self.new_predicates)
        for name in self._new_attributes:
            del self._attributes[name]

    def collect(self, rows: NewRows, columns: CatalogueColumns) -> tuple[Slices, CatalogueCounts]:
        """Return the slices to write, as (column, first item, values), and the counts afterwards."""
        handles, ids, owners, forms, valid_from, valid_until = rows
        windows = []
        if valid_from.count(None) + valid_until.count(None) < 2 * len(ids):
            pairs = zip(valid_from, valid_until, strict=True)
            windows = [idx for idx, window in enumerate(pairs) if window != (None, None)]
        number_of = {name: self.number_of_owner(name) for name in dict.fromkeys(owners)}
        id_offsets, id_bytes = encode_texts(ids)
        numbered = NumberedRows(
            handles,
            list(map(number_of.__getitem__, owners)),
            [self._counts.rows + idx for idx in windows],
            [INT64_MIN if valid_from[idx] is None else valid_from[idx] for idx in windows],
            [INT64_MAX if valid_until[idx] is None else valid_until[idx] for idx in windows],
            np.diff(id_offsets),
            id_bytes,
            *self._number_forms(forms),
        )
        return self.slices_of(numbered, columns)

    def collect_columns(self, rows: RowColumns, columns: CatalogueColumns) -> tuple[Slices, CatalogueCounts]:
        """Like `collect`, for columnar input."""
        row_count = len(rows.handles)
        positive = self.number_predicates(rows.predicates)
        numbered = NumberedRows(
            rows.handles,
            np.full(row_count, self.number_of_owner(rows.owner), np.int32),
            (),
            (),
            (),
            rows.id_sizes,
            rows.id_text.tobytes(),
            rows.clause_counts,
            rows.literal_counts,
            numbered_literals(rows.literals, np.array(positive, np.int64)),
            (),
        )
        return self.slices_of(numbered, columns)

    def slices_of(self, rows: NumberedRows, columns: CatalogueColumns) -> tuple[Slices, CatalogueCounts]:
        """Like `collect`, for rows already numbered through this draft."""
        counts = self._counts
        tables, shared_counts = self._shared_items()
        slices: Slices = []

        def put(name: str, start: int, values: Sequence[Any] | npt.NDArray[Any]) -> npt.NDArray[Any]:
            column: npt.NDArray[Any] = getattr(columns, name)
            array = np.asarray(values, column.dtype)
            slices.append((column, start, array))
            return array

        def ends(pool_start: int, sizes: Any) -> npt.NDArray[np.int64]:
            found: npt.NDArray[np.int64] = pool_start + np.cumsum(np.asarray(sizes, np.int64))
            return found

        first = counts.rows
        put("handle", first, rows.handles)
        put("owner", first, rows.owners)
        put("window_row", counts.windows, rows.window_rows)
        put("window_from", counts.windows, rows.window_from)
        put("window_until", counts.windows, rows.window_until)
        # What starts at item 0 was written as zeros; every row and clause writes where the next one starts.
        put("id_start", first + 1, ends(counts.id_bytes, rows.id_sizes))
        clause_start = 2 * ends(counts.clauses, rows.clause_counts)
        clause_start[np.asarray(rows.program_rows, np.int64)] += 1
        put("clause_start", first + 1, clause_start)
        put("literal_start", counts.clauses + 1, ends(counts.literals, rows.literal_counts))
        put("literal", counts.literals, rows.literals)
        put("id_text", counts.id_bytes, np.frombuffer(rows.id_bytes, np.uint8))
        for names, start, records in tables:
            for name, values in zip(names, zip(*records, strict=True), strict=True):
                put(name, start, values)
        heap = b"".join(self._heap.pieces)
        put("heap", counts.heap, np.frombuffer(heap, np.uint8))
        return slices, CatalogueCounts(
            first + len(rows.handles),
            counts.windows + len(rows.window_rows),
            counts.id_bytes + len(rows.id_bytes),
            counts.clauses + len(rows.literal_counts),
            counts.literals + len(rows.literals),
            *shared_counts,
        )

    def numbered(self, forms: Sequence[Form]) -> list[Form]:
        """Intern the predicates of some forms; return equal forms that remember their numbers."""
        found: list[Form] = []
        for vocabulary, run in _runs(forms):
            if vocabulary is None:
                found += map(self._with_literals, run)
                continue
            self._number_spelled(vocabulary, list(chain.from_iterable(map(_numbers_of, run))))
            pseudo_predicates = iter(self._number_pseudo_predicates(run))
            found += [
                replace(form, stored_pseudo_predicate=(self._literals, next(pseudo_predicates)))
                if form.pseudo_predicate
                else form
                for form in run
            ]
        return found

    def _with_literals(self, form: NormalForm) -> NormalForm:
        stored = StoredPredicates(form.predicates)
        stored.literals, stored.numberer = self.number_predicates(form.predicates), self._literals
        return form._replace(predicates=stored)

    def write_shared(
        self, owner: str | None, form: Form, store: CatalogueStore
    ) -> tuple[int, Sequence[int], Sequence[int], CatalogueCounts]:
        """Write what one row adds to the predicates and names, value by value, beyond the counts.

        Return the owner's number, the literals per clause, the literals, and the counts without the row.
        """
        counts, columns = self._counts, store.columns
        owner_idx = self.number_of_owner(owner)
        _, literal_counts, literals, _ = self._number_forms([form])
        tables, shared_counts = self._shared_items()
        store.make_room(after := CatalogueCounts(*counts[:5], *shared_counts))
        for names, start, records in tables:
            table = attrgetter(*names)(columns)
            for item, record in enumerate(records, start):
                for column, value in zip(table, record, strict=True):
                    column[item] = value
        if self._heap.pieces:
            columns.heap.data[counts.heap : after.heap] = b"".join(self._heap.pieces)
        return owner_idx, literal_counts, literals, after

    def _shared_items(self) -> tuple[list[_Table], tuple[int, int, int, int, int]]:
        """Encode new predicates and names; return them, and the new counts from `predicates` on."""
        counts = self._counts
        if not self.new_predicates and not self.new_owners:
            return [], counts[5:]
        predicates, constants = encode_predicates(
            self.new_predicates, self._number_of_attribute, counts.constants, self._heap
        )
        attributes, owners = list(self._new_attributes.values()), self._owner_records
        tables: list[_Table] = [
            (PREDICATE_COLUMNS, counts.predicates, predicates),
            (CONSTANT_COLUMNS, counts.constants, constants),
            (("attribute_name_start", "attribute_name_size"), counts.attributes, attributes),
            (("owner_name_start", "owner_name_size"), counts.owners, owners),
        ]
        return [table for table in tables if table[2]], (
            counts.predicates + len(predicates),
            counts.constants + len(constants),
            self._heap.end,
            counts.attributes + len(attributes),
            counts.owners + len(owners),
        )

    def _number_forms(self, forms: Sequence[Form]) -> tuple[array[int], array[int], array[int], list[int]]:
        """Return clauses per row, literals per clause, literals, rows with a program; numbered for good."""
        clause_counts, literal_counts, literals = columns = array("i"), array("i"), array("i")
        program_rows: list[int] = []
        for vocabulary, run in _runs(forms):
            if vocabulary is None:
                rows = [(self.number_predicates(form.predicates), form) for form in run]
            elif len(run) < FORMS_MIN:
                flat = self._number_spelled(vocabulary, list(chain.from_iterable(map(_numbers_of, run))))
                rows = self._by_row(run, flat)
            else:
                given = FormColumns(run)
                program_rows += (len(clause_counts) + np.flatnonzero(given.field("is_program"))).tolist()
                found = given.clauses(
                    self._number_column(vocabulary, given.numbers), self._number_pseudo_predicates(run)
                )
                for column, values in zip(columns, found, strict=True):
                    column.frombytes(np.asarray(values, np.int32).tobytes())
                continue
            for positive, clause_plan in rows:
                clauses = clause_plan.clauses
                if clauses is None:
                    program_rows.append(len(clause_counts))
                    clauses = (clause_plan.program,)
                clause_counts.append(len(clauses))
                for clause in clauses:
                    literal_counts.append(len(clause))
                    literals.fromlist(
                        [code if code < 0 else positive[code >> 1] + (code & 1) for code in clause]
                    )
        return clause_counts, literal_counts, literals, program_rows

    def _by_row(self, forms: list[NumberedForm], flat: list[int]) -> list[tuple[list[int], Any]]:
        """Return each form's positive literals and clause plan, given the literals of all their numbers."""
        pseudo_predicates, rows, stop = iter(self._number_pseudo_predicates(forms)), [], 0
        for form in forms:
            start, stop = stop, stop + len(form.numbers)
            positive = flat[start:stop]
            if form.pseudo_predicate is not None:
                positive.insert(form.clause_plan.pseudo_predicate_at, next(pseudo_predicates))
            rows.append((positive, form.clause_plan))
        return rows

    def _number_pseudo_predicates(self, forms: list[NumberedForm]) -> list[int]:
        """Return the positive literals of the pseudo-predicates that some forms have."""
        pseudo_predicates = list(filter(None, map(_pseudo_predicate_of, forms)))
        stored = [
            one[1] for form in forms if (one := form.stored_pseudo_predicate) and one[0] is self._literals
        ]
        return stored if len(stored) == len(pseudo_predicates) else self.number_predicates(pseudo_predicates)

    def _number_spelled(self, vocabulary: Vocabulary, numbers: list[int]) -> list[int]:
        """Return the positive literal of each of a vocabulary's predicates, caching it there."""
        known = vocabulary.literals(self._literals)
        literals = [known[number] for number in numbers]
        if UNNUMBERED not in literals:
            return literals
        if vocabulary not in self._vocabularies:
            self._vocabularies.append(vocabulary)
        new = [number for number in dict.fromkeys(numbers) if known[number] == UNNUMBERED]
        positive = self.number_predicates([vocabulary.predicates[number] for number in new])
        for number, literal in zip(new, positive, strict=True):
            known[number] = literal
        return [known[number] for number in numbers]

    def _number_column(self, vocabulary: Vocabulary, numbers: I8) -> I4:
        """Do what `_number_spelled` does for an array."""
        known = vocabulary.literals(self._literals)
        self._number_spelled(vocabulary, numbers[taken(known, numbers) == UNNUMBERED].tolist())
        return taken(known, numbers)

    def number_predicates(self, predicates: Sequence[Predicate]) -> list[int]:
        """Return the positive literal of each predicate."""
        known = self._literals
        if type(predicates) is StoredPredicates and predicates.numberer is known:
            return predicates.literals
        return known.literals(predicates, self._counts.predicates, self.new_predicates)

    def number_of_owner(self, name: str | None) -> int:
        """Return an owner's number, or -1 for None."""
        if name is None:
            return -1
        if (found := self._owners.get(name)) is None and (found := self.new_owners.get(name)) is None:
            self._owner_records.append(self._stored(name))
            found = self.new_owners[name] = self._counts.owners + len(self.new_owners)
        return found

    def _number_of_attribute(self, name: str) -> int:
        if (found := self._attributes.get(name)) is None:
            record = self._stored(name)
            found = self._attributes[name] = len(self._attributes)
            self._new_attributes[name] = record
        return found

    def _stored(self, name: str) -> Record:
        text = name.encode(errors=NAME_ERRORS)
        return self._heap.add(text), len(text)
