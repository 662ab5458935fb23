"""Validates subscription rows and writes them as fragments, the files a catalogue is merged from.

Each task receives rows sorted by id and writes fragments of bounded size. A fragment holds a packed catalogue
whose handles are row positions, the original expressions and the metadata. Invalid rows go to a rejects file
with their error. This module does not depend on Spark.
"""

import itertools
import uuid
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.base.arrays import I8, U1, U8
from pubsub_cluster.base.errors import DuplicateIdError, ExpressionError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits, check_expression_size
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.record import SubscriptionRecord, record_of, standard_item
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.subscription import PAUSED, ExpressionReader, Form
from pubsub_cluster.pipeline.directory import TOMBSTONE, name_of
from pubsub_cluster.pipeline.reading.rows import (
    COLUMNS,
    REMOVED_CODE,
    ROW_SCHEMA,
    expression_bytes,
    item_of_cells,
    with_search_read,
)
from pubsub_cluster.registry.clear_conditions import ClearConditions
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader, CatalogueWriter, NewRows
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, pack_catalogue
from pubsub_cluster.shm.catalogue.store import CatalogueColumns
from pubsub_cluster.storage.change_groups import GROUP_CHANGES, SUBSCRIBE, Change
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.packed_file import PackedWriter, opened

FRAGMENT_KIND = "fragment"
FRAGMENT_ROWS = 1 << 17
FRAGMENT_SIZE_BYTES = 128 << 20
"""A fragment is closed once its expressions and literals reach this size."""
ROWS_PER_CHUNK = 1_000
CAPACITY_ROWS = 1 << 22
"""Generous because rows may have many literals and untouched pages cost no memory."""
REJECTS_PER_FLUSH = 10_000
_TOMBSTONE_HANDLE_MIN = 1 << 62
BARE_WORD = "bare_word"
"""The warning that a name may be a string without quotes. A job on a table reports unknown names."""


class Fragment(NamedTuple):
    """A memory-mapped fragment file.

    The handles in `catalogue` are positions, from 0. `handle` has those of the input, if it had any.
    `expression` has the JSON of all rows, each from its `expression_start`.
    """

    catalogue: PackedCatalogue
    handle: U8
    expression_start: I8
    expression: U1
    details: Details


class WrittenFile(NamedTuple):
    """A task's report of one file it wrote.

    `file` is a name in the work folder, and `kind` is ``fragment`` or ``refused``. `codes` counts the refused
    rows by error code. `size_bytes` is that of a fragment's catalogue, and `next_handle` is above all in the
    input. `findings` has the linter's by code: the first id, its message, and the count.
    """

    file: str
    kind: str
    rows: int
    codes: dict[str, int]
    size_bytes: int = 0
    next_handle: int = 1
    findings: dict[str, list[Any]] | None = None


class FragmentWriter:
    """Writes the fragments of one task.

    File names in `folder` are unique to this writer. With `is_delta`, it writes a tombstone for each removed
    or refused id, so that no older layer's rule stays in use. The events' `columns` count as declared.
    """

    def __init__(
        self,
        folder: Path,
        schema: Schema,
        limits: Limits = DEFAULT_LIMITS,
        has_handles: bool = False,
        fragment_rows: int = FRAGMENT_ROWS,
        is_delta: bool = False,
        is_stored: bool = False,
        columns: Sequence[str] = (),
    ) -> None:
        self._folder = folder
        self._is_stored = is_stored or has_handles  # as in `Linter.check`; only a catalogue gives handles
        self._limits = limits
        self._has_handles = has_handles
        self._is_delta = is_delta
        self._seen_id: str | None = None
        self._fragment_rows = fragment_rows
        self._name = uuid.uuid4().hex
        self._read = ExpressionReader(schema, limits)
        self._linter = Linter(schema)
        self._conditions = ClearConditions(self._linter)
        self._column_linter = column_linter(schema, columns) if columns else None
        self._findings: dict[str, list[Any]] = {}
        self._last_id: str | None = None
        self._number = 0
        self._refused = _RejectWriter(folder / f"{self._name}.parquet")
        self._begin()

    def _begin(self) -> None:
        self._writer = CatalogueWriter.in_memory(CAPACITY_ROWS)
        self._expressions: list[bytes] = []
        self._expression_bytes = 0
        self._details = Details()
        self._handles: list[int] = []

    def add(self, batch: pa.RecordBatch) -> Iterator[WrittenFile]:
        """Add rows with the columns `COLUMNS`, sorted by id; yield each completed fragment."""
        for first in range(0, batch.num_rows, ROWS_PER_CHUNK):
            self._add(batch.slice(first, ROWS_PER_CHUNK))
            counts = self._writer.counts()
            size_bytes = self._expression_bytes + 4 * counts.literals + counts.heap
            if counts.rows >= self._fragment_rows or size_bytes >= FRAGMENT_SIZE_BYTES:
                yield self._write()

    def finish(self) -> Iterator[WrittenFile]:
        """Write and yield the last fragment and the rejects file, if any."""
        self._append(self._tombstone())
        if self._writer.counts().rows:
            yield self._write()
        refused = self._refused.finish()
        if refused is not None:
            yield refused

    def _add(self, batch: pa.RecordBatch) -> None:
        rows: list[tuple[Any, ...]] = []
        for given in zip(*(_values(batch.column(name)) for name in COLUMNS), strict=True):
            *fields, file, known_error, known_code = given
            if self._is_delta and fields[0] != self._seen_id:
                rows += self._tombstone()
                self._seen_id = fields[0]
            if known_code is not None:
                if known_code != REMOVED_CODE or not self._is_delta:
                    self._refused.add((*fields, file), known_error, known_code)
                continue
            try:
                rows.append(self._validate_row(*fields))
            except Exception as error:  # reject only this row, even on an internal error
                code = error.code if isinstance(error, PubSubError) else "defect"
                self._refused.add((*fields, file), str(error) or repr(error), code)
        self._append(rows)

    def _tombstone(self) -> list[tuple[Any, ...]]:
        """Return one for the latest id, unless a row with it was valid, or none ever could be."""
        if (name := self._seen_id) is None or name == self._last_id:
            return []
        try:
            record = record_of(standard_item({"id": name}), self._limits)
        except PubSubError:
            return []
        self._details.paused[name] = None
        return [
            (name, record.owner, PAUSED, None, None, TOMBSTONE, _TOMBSTONE_HANDLE_MIN + (name_of(name) >> 3))
        ]

    def _append(self, rows: list[tuple[Any, ...]]) -> None:
        if not rows:
            return
        names, owners, forms, valid_from, valid_until, expressions, handles = zip(*rows, strict=True)
        count = self._writer.counts().rows
        positions = range(count, count + len(rows))
        self._writer.append_rows(NewRows(positions, names, owners, forms, valid_from, valid_until))
        self._expressions += expressions
        self._expression_bytes += sum(map(len, expressions))
        self._handles += handles

    def _validate_row(
        self,
        name: str | None,
        owner: str | None,
        text: str | None,
        valid_from: int | None,
        valid_until: int | None,
        metadata: str | None,
        enabled: bool | None,
        clear_when: str | None,
        queue: str | None,
        handle: int | None,
    ) -> tuple[str, str, Form, int | None, int | None, bytes, int | None]:
        """Validate a row, keep its details and return the rest as it is stored; raises `CallerError`."""
        if name is None:
            raise ExpressionError("the subscription has no id", remedy="Give every subscription a unique id.")
        item = item_of_cells(name, owner, valid_from, valid_until, metadata, enabled, queue)
        record = record_of(item, self._limits)
        if name == self._last_id:  # rows are sorted by id
            raise DuplicateIdError("a subscription with this id exists", seen=name, remedy="Use another id.")
        if self._has_handles and (handle is None or handle < 1):
            raise ExpressionError(
                "the handle is missing, duplicated or out of range", seen=handle, limit="1 or more"
            )
        expression, findings = self._stored(text)
        form = self._read.form_of(expression)
        if clear_when and not clear_when.isspace():
            record.clear_when = self._stored(clear_when)[0]
        try:
            findings += self._findings_of(self._conditions, self._linter, record, form, expression)
        except ExpressionError:
            if (linter := self._column_linter) is None:
                raise
            self._findings_of(ClearConditions(linter), linter, record, form, expression)
        if self._column_linter is not None and any(one.code == BARE_WORD for one in findings):
            kept = self._findings_of(
                ClearConditions(self._column_linter), self._column_linter, record, form, expression
            )
            findings = [one for one in findings if one.code != BARE_WORD or one in kept]
        for code, message in findings:
            self._findings.setdefault(code, [name, message, 0])[2] += 1
        self._last_id = name
        if record.metadata is not None:
            self._details.metadata[name] = record.metadata
        if record.clear_when is not None:
            self._details.clear_when[name] = record.clear_when
        if record.queue:
            self._details.name_queues(name, record.queue)
        if not record.enabled:
            self._details.paused[name] = None
            form = PAUSED
        return name, record.owner, form, valid_from, valid_until, expression, handle

    def _findings_of(
        self,
        conditions: ClearConditions,
        linter: Linter,
        record: SubscriptionRecord,
        form: Form,
        expression: bytes,
    ) -> Sequence[Finding]:
        found = linter.check(form, expression, record.valid_from, record.valid_until, self._is_stored)
        if record.clear_when is None:
            return found
        return [*conditions.check(record.clear_when, self._read.form_of, is_stored=self._is_stored), *found]

    def _stored(self, text: str | None) -> tuple[bytes, list[Finding]]:
        """Return the expression of a cell as it is stored, and the warnings of reading it."""
        expression = expression_bytes(text)
        if not self._is_stored:
            check_expression_size(len(expression), self._limits)
        return with_search_read(expression, self._limits)

    def _write(self) -> WrittenFile:
        counts = self._writer.counts()
        packed = pack_catalogue(CatalogueReader.of(self._writer).columns, counts, 0)
        file = f"{self._name}-{self._number}.packed"
        handles = np.array(self._handles if self._has_handles else [], np.uint64)
        start = np.zeros(counts.rows + 1, np.int64)
        np.cumsum(np.fromiter(map(len, self._expressions), np.int64, counts.rows), out=start[1:])
        with PackedWriter(self._folder / file, FRAGMENT_KIND) as out:
            for name, column in packed.columns.items():
                out.add(name, column)
            out.add("given_handle", handles)
            out.add("expression_start", start)
            out.add("expression", np.frombuffer(b"".join(self._expressions), np.uint8))
            self._details.write(out)
            out.finish({"counts": list(packed.counts)})
        self._number += 1
        findings, self._findings = self._findings, {}
        self._begin()
        size_bytes = sum(column.nbytes for column in packed.columns.values())
        next_handle = int(handles.max(initial=0)) + 1
        return WrittenFile(file, "fragment", counts.rows, {}, size_bytes, next_handle, findings)


class _RejectWriter:
    """Writes rejected rows to a Parquet file, created only if there are any."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._rows: list[tuple[Any, ...]] = []
        self._writer: pq.ParquetWriter | None = None
        self._codes: dict[str, int] = {}

    def add(self, given: tuple[Any, ...], error: str, code: str) -> None:
        self._codes[code] = self._codes.get(code, 0) + 1
        self._rows.append((*given, error, code))
        if len(self._rows) >= REJECTS_PER_FLUSH:
            self._flush()

    def _flush(self) -> None:
        columns = zip(*(map(_printable, row) for row in self._rows), strict=True)
        arrays = [pa.array(column, kind) for column, kind in zip(columns, ROW_SCHEMA.types, strict=True)]
        if self._writer is None:
            self._writer = pq.ParquetWriter(self._path, ROW_SCHEMA)
        self._writer.write_batch(pa.RecordBatch.from_arrays(arrays, schema=ROW_SCHEMA))
        self._rows = []

    def finish(self) -> WrittenFile | None:
        if self._rows:
            self._flush()
        if self._writer is None:
            return None
        self._writer.close()
        return WrittenFile(self._path.name, "refused", sum(self._codes.values()), self._codes)


def _printable(value: Any) -> Any:
    return value.encode(errors="replace").decode() if isinstance(value, str) else value


def _values(column: pa.Array) -> list[Any]:
    """Return a column's values; invalid UTF-8 becomes surrogates, which validation rejects."""
    try:
        values: list[Any] = column.to_pylist()
    except UnicodeDecodeError:
        found = column.cast(pa.binary()).to_pylist()
        values = [None if one is None else one.decode(errors="surrogateescape") for one in found]
    return values


def map_fragment(path: Path) -> Fragment:
    """Map a fragment after checking every byte of it; raises `StoreError`."""
    names = [name for name in CatalogueColumns._fields if name != "removed_version"]
    with opened(path, FRAGMENT_KIND) as file:
        return Fragment(
            PackedCatalogue(
                CatalogueCounts(*file.facts["counts"]), {name: file.column(name) for name in names}
            ),
            file.column("given_handle"),
            file.column("expression_start"),
            file.column("expression"),
            Details.read(file),
        )


def handles_of(fragment: Fragment, first_handle: int) -> U8:
    """Return the handles of a fragment's rows: as given, else from `first_handle` on."""
    if len(fragment.handle):
        return fragment.handle
    return np.arange(first_handle, first_handle + fragment.catalogue.counts.rows, dtype=np.uint64)


def changes_of(fragment: Fragment, handles: U8, first_version: int) -> Iterator[list[Change]]:
    """Yield the subscribe changes of a fragment in commit groups.

    Their versions are consecutive, from `first_version`.
    """
    packed, reader = fragment.catalogue, CatalogueReader.over(fragment.catalogue)
    columns, rows = reader.columns, packed.counts.rows
    owners = [reader.owner_name(number) for number in range(packed.counts.owners)]
    windows = {
        row: (since, until)
        for row, since, until in zip(
            columns.window_row.tolist(),
            _given(columns.window_from, np.iinfo(np.int64).min),
            _given(columns.window_until, np.iinfo(np.int64).max),
            strict=True,
        )
    }
    unbounded, metadata, paused = (None, None), fragment.details.metadata, fragment.details.paused
    conditions, queues = fragment.details.clear_when.joined(), fragment.details.queues.joined()
    for first in range(0, rows, GROUP_CHANGES):
        stop = min(first + GROUP_CHANGES, rows)
        names = _cut(columns.id_text, columns.id_start[first : stop + 1])
        expressions = _cut(fragment.expression, fragment.expression_start[first : stop + 1])
        group = []
        for row, handle, text, owner, expression in zip(
            range(first, stop),
            handles[first:stop].tolist(),
            names,
            columns.owner[first:stop].tolist(),
            expressions,
            strict=True,
        ):
            name = text.decode()
            since, until = windows.get(row, unbounded)
            change = (
                handle,
                name,
                owners[owner],
                expression,
                since,
                until,
                metadata.get(name),
                name not in paused,
                None,
                conditions.get(name),
                queues.get(name, ()),
            )
            group.append(Change(first_version + row, SUBSCRIBE, *change))
        yield group


def _given(ends: I8, unbounded: int) -> list[int | None]:
    return [None if end == unbounded else end for end in ends.tolist()]


def _cut(text: U1, start: Any) -> list[bytes]:
    bounds = start.tolist()
    whole = text[bounds[0] : bounds[-1]].tobytes()
    ends = [end - bounds[0] for end in bounds]
    return [whole[begin:end] for begin, end in itertools.pairwise(ends)]


def column_linter(schema: Schema, columns: Iterable[str]) -> Linter:
    """Return a linter for which the events' columns are declared, so `shipped = placed` needs no backquotes.

    It has the last word on a refused rule, but its warnings do not apply. `pipeline.typed` checks the types.
    """
    names = {each for name in columns if name for each in (name, name.lower(), name.upper())} - {
        *schema.names
    }
    return Linter(Schema((*schema.attributes, *[Attribute(name, DomainKind.STRING) for name in names])))
