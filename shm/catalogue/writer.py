"""Append subscriptions to the catalogue.

There is a single writer. It reserves pages, writes the columns and only then increases its counts. Counts
reach readers in messages and are never stored in the segment, so a crash cannot expose a partial append. Only
``removed_version`` is modified in place.

Equal attributes and owners are stored once, and so are most predicates (`interning`). An append that fails
changes nothing.

Rows may be written *ahead* of their commit. They stay beyond the counts until `show` or `take_back`.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from operator import add, gt
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import LimitError, SegmentError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.compiler.vocabulary import UNNUMBERED, Form, NumberedForm
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.shm.catalogue.bulk import RowColumns
from pubsub_cluster.shm.catalogue.draft import NO_ROWS, Draft, NewRow, NewRows, Slices
from pubsub_cluster.shm.catalogue.interning import PredicateNumbers, kept_for_good
from pubsub_cluster.shm.catalogue.owners import OwnerNumbers
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, decoded_predicates, names_of
from pubsub_cluster.shm.catalogue.store import (
    NO_COUNTS,
    CatalogueColumns,
    CatalogueCounts,
    CatalogueStore,
)
from pubsub_cluster.shm.segments.segment import Owner
from pubsub_cluster.system.fault_points import fault_point

RESERVE_AHEAD_SHARE = 16
RESERVE_AHEAD_ITEMS, RESERVE_AHEAD_ITEMS_MAX = 4_096, 65_536
_ROW_COLUMNS = "handle", "owner", "id_start", "id_text", "clause_start", "literal_start", "literal"


def _ahead_of(item_count: int) -> int:
    return min(item_count // RESERVE_AHEAD_SHARE + RESERVE_AHEAD_ITEMS, RESERVE_AHEAD_ITEMS_MAX)


class CatalogueWriter:
    """The one writer of a catalogue; made by `create` or `in_memory`.

    Parameters
    ----------
    store : CatalogueStore
    counts : CatalogueCounts
        Existing contents; call `know_predicates` and `know_owners` before the first append.
    attributes : dict of str to int, optional
        Numbers of the attributes that it holds already.

    Attributes
    ----------
    columns : CatalogueColumns
        Writable columns over the full capacity.
    """

    def __init__(
        self,
        store: CatalogueStore,
        counts: CatalogueCounts = NO_COUNTS,
        attributes: dict[str, int] | None = None,
    ) -> None:
        self._store = store
        self.columns: CatalogueColumns = store.columns
        self._row_views = [getattr(store.columns, name).data for name in _ROW_COLUMNS]
        self._counts = counts
        self._ensured = NO_COUNTS
        self._literals = PredicateNumbers(store)
        self._attributes: dict[str, int] = attributes or {}
        self._owners = OwnerNumbers(store.columns)
        self._noted: list[npt.NDArray[np.int64]] | None = None
        self._shown: CatalogueCounts | None = None  # while rows are ahead
        self._held_counts: CatalogueCounts | None = None
        self._held_removals = array("q"), array("q")  # rows and versions

    @classmethod
    def create(cls, owner: Owner, limits: Limits = DEFAULT_LIMITS, generation: int = 1) -> CatalogueWriter:
        """Make an empty catalogue in a sparse shared segment for ``limits.subscriptions_max`` rows."""
        return cls(CatalogueStore.create(limits.subscriptions_max, owner, generation))

    @classmethod
    def in_memory(cls, capacity: int = 1 << 20) -> CatalogueWriter:
        """Create an empty catalogue of `capacity` rows in lazily allocated private memory."""
        return cls(CatalogueStore.private(capacity))

    @property
    def predicates(self) -> list[Predicate | None]:
        """By number; None where a predicate is only in the columns."""
        return self._literals.listed

    def know_predicates(self, predicates: Iterable[Predicate | None]) -> None:
        """Intern the next predicates already stored in the columns, in order; None skips one."""
        self._literals.know(predicates)

    def owner_number(self, name: str) -> int | None:
        """Return the number of an owner; None: no subscription has had it."""
        number = self._owners.get(name)
        if number is not None and self._shown is not None and number >= self._shown.owners:
            return None  # after `take_back`, the number would be another owner's
        return number

    def know_owners(self, stop: int) -> None:
        """Intern the next owners already stored in the columns, up to `stop`."""
        self._owners.read(stop)

    @property
    def store(self) -> CatalogueStore:
        """The underlying storage."""
        return self._store

    @property
    def name(self) -> str:
        """Name of the segment, for `CatalogueReader.attach`."""
        return self._store.family.name

    @property
    def capacity(self) -> CatalogueCounts:
        """The capacity of each pool."""
        return self._store.capacity

    def counts(self) -> CatalogueCounts:
        """Return what has been appended so far, apart from what is ahead or what `hold` keeps back."""
        return self._held_counts or self._shown or self._counts

    @property
    def written_rows(self) -> int:
        """The rows that are final, including those that `hold` keeps back."""
        return (self._shown or self._counts).rows

    @property
    def rows_ahead(self) -> int:
        """The rows that wait for `show`."""
        return self._counts.rows - self._shown.rows if self._shown else 0

    def append_ahead(self, rows: NewRows) -> None:
        """Do what `append_rows` does, but leave `counts` as they are."""
        shown = self._shown or self._counts
        if len(rows.handles) == 1:
            self.append(*next(zip(*rows, strict=True)))
        else:
            self.append_rows(rows)
        self._shown = shown

    def show(self, row_count: int) -> None:
        """Count the next rows that are ahead, and all predicates and names. This cannot fail."""
        stop, written, columns = self.written_rows + row_count, self._counts, self.columns
        if stop == written.rows:
            self._shown = None
            return
        windows = bisect_left(columns.window_row, stop, hi=written.windows)
        clauses = columns.clause_start.item(stop) >> 1
        own = stop, windows, columns.id_start.item(stop), clauses, columns.literal_start.item(clauses)
        self._shown = CatalogueCounts._make(own + written[5:])

    def take_back(self) -> None:
        """Drop everything beyond `counts` that was written ahead."""
        if (shown := self._shown) is not None:
            self._literals = self._literals.before(shown.predicates)
            self._owners.forget_from(shown.owners)
            self._attributes = {name: at for name, at in self._attributes.items() if at < shown.attributes}
            self._counts, self._shown = shown, None

    def hold(self) -> None:
        """Keep further appends out of `counts`, and removals out of the columns, until `release`."""
        self._held_counts = self._counts

    def release(self) -> None:
        """Show everything since `hold` at once."""
        (rows, versions), self._held_removals = self._held_removals, (array("q"), array("q"))
        self._held_counts = None
        if rows:
            self.remove_many(rows, versions)

    def ensure_capacity(self, needed: CatalogueCounts) -> None:
        """Reserve space for `needed` more items, so that a later append cannot fail.

        Raises
        ------
        LimitError
            A pool is too small.
        SegmentError
            No shared memory left.
        """
        if any(map(gt, map(add, self._counts, needed), self._ensured)):
            wanted = CatalogueCounts(*map(add, self._counts, needed))
            ahead = CatalogueCounts(
                *(
                    max(have, want, min(most, want + _ahead_of(want)))
                    for want, have, most in zip(wanted, self._ensured, self.capacity, strict=True)
                )
            )
            try:
                self._store.make_room(ahead)
            except LimitError, SegmentError:
                ahead = CatalogueCounts(*map(max, self._ensured, wanted))
                self._store.make_room(ahead)
            self._ensured = ahead

    @fault_point("catalogue.append")
    def append(
        self,
        handle: int,
        subscription_id: str,
        owner: str | None,
        form: Form,
        valid_from: int | None = None,
        valid_until: int | None = None,
    ) -> int:
        """Append one subscription and return its row; see `append_many`."""
        owner_idx = -1 if owner is None else self._owners.get(owner)
        if owner_idx is not None and isinstance(form, NumberedForm) and form.clause_plan.is_plain:
            known = form.vocabulary.literals(self._literals)
            literals: Sequence[int] = [known[number] for number in form.numbers]
            if UNNUMBERED not in literals:  # nothing to intern, and so nothing to undo
                row = handle, subscription_id, owner_idx, valid_from, valid_until
                return self._write_row(self._counts, row, (len(literals),), literals, False)
        draft = Draft(self._counts, self._literals, self._attributes, self._owners)
        try:
            owner_idx, literal_counts, literals, counts = draft.write_shared(owner, form, self._store)
            row = handle, subscription_id, owner_idx, valid_from, valid_until
            is_program = (form.clause_plan if isinstance(form, NumberedForm) else form).clauses is None
            row_idx = self._write_row(counts, row, literal_counts, literals, is_program)
        except BaseException:
            draft.forget()
            raise
        self._literals.confirm()
        if draft.new_owners:
            self._owners.add(list(draft.new_owners))
        return row_idx

    def _write_row(
        self,
        counts: CatalogueCounts,
        fields: tuple[int, str, int, int | None, int | None],
        literal_counts: Sequence[int],
        literals: Sequence[int],
        is_program: bool,
    ) -> int:
        """Write a row after `counts` value by value, which is much faster than slices, and count it."""
        handle, name, owner_idx, valid_from, valid_until = fields
        row, window, id_start, clause, literal_idx = counts[:5]
        id_bytes, has_window = name.encode(), valid_from is not None or valid_until is not None
        id_stop, clause_stop = id_start + len(id_bytes), clause + len(literal_counts)
        own = row + 1, window + has_window, id_stop, clause_stop, literal_idx + len(literals)
        after = tuple.__new__(CatalogueCounts, own + counts[5:])
        self._store.make_room(after)
        handles, owners, id_starts, id_text, clause_starts, literal_starts, literal_column = self._row_views
        handles[row], owners[row] = handle, owner_idx
        id_starts[row + 1], id_text[id_start:id_stop] = id_stop, id_bytes
        clause_starts[row + 1] = 2 * clause_stop + is_program
        end = literal_idx
        for literal_count in literal_counts:
            clause += 1
            literal_starts[clause] = end = end + literal_count
        for literal in literals:
            literal_column[literal_idx] = literal
            literal_idx += 1
        if has_window:
            self.columns.window_row[window] = row
            self.columns.window_from[window] = INT64_MIN if valid_from is None else valid_from
            self.columns.window_until[window] = INT64_MAX if valid_until is None else valid_until
        self._counts = after
        return row

    def append_many(self, new_rows: Iterable[NewRow]) -> int:
        """Append subscriptions; return the row of the first one (they follow each other).

        Raises
        ------
        LimitError
            The catalogue is full; nothing has changed.
        SegmentError
            No memory; nothing has changed.
        """
        rows = list(new_rows)
        if not rows:
            return self._counts.rows
        return self.append_rows(NewRows(*zip(*rows, strict=True)))

    def append_rows(self, rows: NewRows) -> int:
        """Like `append_many`, with one sequence per field."""
        return self.write(lambda draft: draft.collect(rows, self.columns), rows.owners)

    def store_predicates(self, forms: Sequence[Form]) -> list[Form]:
        """Store the predicates of future rows; return equal forms that are quick to append.

        Predicates that no row comes to use stay until the next compaction. Errors: `append_many`.
        """
        numbered: list[Form] = []

        def collect(draft: Draft) -> tuple[Slices, CatalogueCounts]:
            numbered.extend(draft.numbered(forms))
            return draft.slices_of(NO_ROWS, self.columns)

        self.write(collect)
        return numbered

    def append_columns(self, rows: RowColumns) -> int:
        """Append subscriptions given as columns; return the row of the first one.

        Raises
        ------
        ValueError
            The columns do not fit each other; nothing has changed.
        LimitError, SegmentError
            As `append_many`.
        """
        rows.check()
        return self.write(lambda draft: draft.collect_columns(rows, self.columns))

    @fault_point("catalogue.append")
    def write(
        self,
        collect: Callable[[Draft], tuple[Slices, CatalogueCounts]],
        owners: Iterable[str | None] | None = None,
    ) -> int:
        """Append what `collect` makes of a draft; return the row of the first one. Errors: `append_many`.

        `owners`, if given, are all that it will ask for; looking them up together is faster.
        """
        known = self._owners if owners is None else self._owners.among(owners)
        draft = Draft(self._counts, self._literals, self._attributes, known)
        try:
            slices, counts = collect(draft)
            self._store.make_room(counts)
        except BaseException:
            draft.forget()
            raise
        for column, start, values in slices:
            column[start : start + len(values)] = values
        self._literals.confirm()
        self._owners.add(list(draft.new_owners))
        first_row = self._counts.rows
        self._counts = counts
        return first_row

    @fault_point("catalogue.remove")
    def remove(self, row: int, version: int) -> None:
        """Mark `row` as removed from `version` on; a row can be removed only once."""
        if not 0 <= row < self._counts.rows or version <= 0 or self.columns.removed_version[row]:
            raise ValueError(f"row {row} of {self._counts.rows} cannot be removed at version {version}")
        if self._held_counts is not None:
            self._held_removals[0].append(row)
            self._held_removals[1].append(version)
            return
        self.columns.removed_version[row] = version
        if self._noted is not None:
            self._noted.append(np.array([row], np.int64))

    def remove_many(self, rows: Sequence[int] | npt.NDArray[np.int32], versions: Sequence[int]) -> None:
        """Do what `remove` does for different rows, each at its version."""
        of = np.array(rows, np.int64)
        is_wrong = (of < 0) | (of >= self._counts.rows) | (np.array(versions, np.int64) <= 0)
        is_wrong |= self.columns.removed_version[np.where(is_wrong, 0, of)] != 0
        if is_wrong.any():
            first = int(np.argmax(is_wrong))
            raise ValueError(
                f"row {rows[first]} of {self._counts.rows} cannot be removed at version {versions[first]}"
            )
        if self._held_counts is not None:
            self._held_removals[0].extend(of.tolist())
            self._held_removals[1].extend(versions)
            return
        self.columns.removed_version[of] = versions
        if self._noted is not None:
            self._noted.append(of)

    def note_removals(self) -> list[npt.NDArray[np.int64]]:
        """Start recording removed rows in the returned list, replacing any earlier list."""
        self._noted = []
        return self._noted

    def ignore_removals(self) -> None:
        """Stop recording removals."""
        self._noted = None

    def take_dictionaries(self) -> list[Any]:
        """Detach and return the interning dictionaries; no appends may follow."""
        taken: list[Any] = self._literals.pools()
        self._literals = PredicateNumbers()
        return taken

    def moved_to(self, store: CatalogueStore) -> CatalogueWriter:
        """Return this writer's successor, over a copy in an empty store in which nothing is renumbered."""
        store.fill(self._store.used(self._counts), self._counts)
        moved = CatalogueWriter(store, self._counts, self._attributes)
        moved.know_owners(self._counts.owners)
        moved._literals = self._literals
        moved._literals.store = store
        return moved

    def take_over(self, packed: PackedCatalogue) -> None:
        """Load a packed catalogue into this empty one.

        Raises
        ------
        LimitError, SegmentError
            It does not fit; nothing has changed.
        """
        if self._counts != NO_COUNTS:
            raise ValueError(f"the catalogue has {self._counts.rows} rows already")
        self._store.fill(packed.columns, packed.counts)
        self._counts = packed.counts
        names = names_of(self.columns, "attribute", slice(packed.counts.attributes))
        self._attributes = {name: number for number, name in enumerate(names)}
        numbers = kept_for_good(self.columns, packed.counts)
        listed: list[Predicate | None] = [None] * packed.counts.predicates
        for number, predicate in zip(
            numbers.tolist(), decoded_predicates(self.columns, numbers, names), strict=True
        ):
            listed[number] = predicate
        self.know_predicates(listed)
        self.know_owners(packed.counts.owners)

    def close(self) -> None:
        """Release the segment."""
        self._store.family.close()

    def unlink(self) -> None:
        """Remove the segment's name."""
        self._store.family.unlink()
