"""Checks the header of a CSV file or a worksheet, and turns its rows of cells into events.

Both formats share this step, so that a sheet gives the same events as the CSV file that it would be saved as.
Rows of totals are left out (`table_totals`).
"""

from collections.abc import Iterator, Sequence

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.record import ITEM_KEYS
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.columns import check_columns, column_key, column_names
from pubsub_cluster.readers.csv_dialect import CsvDialect
from pubsub_cluster.readers.formats.csv_cells import CellReader
from pubsub_cluster.readers.formats.table_totals import NumberedRows as NumberedRows
from pubsub_cluster.readers.formats.table_totals import Totals
from pubsub_cluster.readers.names import other_case_note
from pubsub_cluster.readers.source import Source


def check_header(source: Source, dialect: CsvDialect) -> None:
    """Raise `EventError` if the header cannot name the columns."""
    line, options = dialect.header_line, source.options
    check_columns(dialect.columns)
    if not dialect.has_names:
        raise EventError(
            f"the table seems to have no header: line {line} has numbers or dates",
            seen=list(dialect.columns),
            remedy="Add a line of column names, or name that line with --header-line.",
        )
    if dialect.rival_line:
        raise EventError(
            f"the header may be line {line} or line {dialect.rival_line}",
            remedy="Name it with --header-line. Keep each table in a file of its own.",
        )
    if line > 1 and options.header_line is None:
        source.note(
            f"line {line} is the header and the lines above were skipped. --header-line overrides this."
        )
    if dialect.units_line:
        source.note(f"line {dialect.units_line} has units and was skipped.")
    names = source.columns = column_names(dialect.columns, options.lower_names)
    if repeats := [
        new for old, new in zip(dialect.columns, names, strict=True) if new.lower() != old.lower()
    ]:
        shown = ", ".join(map(repr, repeats[:5]))
        source.note(f"the header repeats column names, so the later ones are numbered: {shown}.")
    if unknown := sorted(set(options.text_columns) - {"*", *names}):
        source.note(f"--text names {unknown[0]!r}, which is not a column.")
    if text := other_case_note(options, names):
        source.note(text)


class TableRows:
    """The rows below one header."""

    def __init__(self, source: Source, dialect: CsvDialect) -> None:
        self.cells = CellReader(source, dialect)
        self.totals = Totals(source, self.cells.columns)
        self._source = source
        self._dialect = dialect
        self._unnamed = [i for i, name in enumerate(dialect.columns) if i and not name]
        # Exports leave out empty last cells, but a row that was cut must not resume or give away its rule.
        own = (i for i, name in enumerate(dialect.columns, 1) if column_key(name) in ITEM_KEYS)
        self._width_min = max(own, default=0) if source.holds_rules else 0

    def fits(self, cells: Sequence[str], line: int) -> bool:
        """Return whether a row is an event."""
        names = self._dialect.columns
        if any(map(str.strip, cells[len(names) :])):
            error = EventError(
                "the row has more fields than the header",
                seen=len(cells),
                limit=len(names),
                remedy=f"Quote values that contain {self._dialect.separator!r}, or check --separator and "
                "--header-line.",
            )
            self._source.bad(line, error)
            return False
        if len(names) > 1 and tuple(cells) == names:
            self._source.note(f"line {line} repeats the header and was skipped.", topic="repeated header")
            return False
        if len(cells) < self._width_min:
            error = EventError(
                f"the row ends before the column {names[self._width_min - 1]}",
                remedy=f"Add the missing cells. An empty one needs its {self._dialect.separator!r} too.",
            )
            self._source.bad(line, error)
            return False
        if len(cells) < len(names):
            self._source.note(
                f"line {line} has fewer fields than the header; the rest are missing.", "short row"
            )
        for i in self._unnamed:
            if i >= len(cells):
                break
            if cells[i].strip():
                self._source.note(
                    f"column {i + 1} has values but no name, and was ignored. Check --header-line."
                )
        return True

    def blocks(self, rows: NumberedRows) -> Iterator[Block]:
        """Convert rows that fit, except totals."""
        return self._source.blocks(self.cells.events(self.totals.without_totals(rows)))
