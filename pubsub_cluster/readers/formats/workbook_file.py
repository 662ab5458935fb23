"""Opens an Excel workbook with openpyxl, within limits.

openpyxl has no limits of its own, and it silently skips missing sheets, and rows or cells that are out of
order. So it gets a copy of the parts that it needs, which are checked while they are unpacked.
"""

from __future__ import annotations

import contextlib
import tempfile
import warnings
import zipfile
from collections.abc import Iterator
from typing import IO, Any, NamedTuple
from xml.parsers import expat

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.archives import open_member
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, too_long

UNPACKED_SIZE_BYTES_MAX = 1 << 30
HELD_SIZE_BYTES_MAX = 128 << 20
"""For what stays in memory: everything but the rows of the sheets."""
ROWS_MAX = 1 << 20
"""Excel's own limit."""
DEPTH_MAX = 64
SPLIT_REMEDY = "Save the sheet as CSV, which has no such limit."

_ELEMENT_BYTES, _SHARED_TEXT_BYTES = 256, 16  # what each counts for, besides its XML
_PIECE_BYTES = 1 << 16
_MAIN = "http://schemas.openxmlformats.org/spreadsheetml/2006/main "
_SHEET, _ROW, _CELL = f"{_MAIN}worksheet", f"{_MAIN}row", f"{_MAIN}c"
_FORMULA, _VALUE, _TEXT = f"{_MAIN}f", f"{_MAIN}v", f"{_MAIN}si"
_OTHER_ROOTS = ("Types", "Relationships", "workbook", "styleSheet", "sst")


class Book(NamedTuple):
    """A workbook of openpyxl with the stored values, and one with the formulas if any may lack a result."""

    values: Any
    formulas: Any
    asks_for_calculation: bool
    merged: dict[str, list[str]]  # ranges such as C2:C3, by the name of the sheet's part


@contextlib.contextmanager
def open_workbook(file: IO[bytes]) -> Iterator[Book]:
    """Open a workbook read-only, or raise `EventError`."""
    from openpyxl import load_workbook

    with tempfile.SpooledTemporaryFile(LINE_SIZE_BYTES_MAX) as copy:
        with parsing():
            check = _Check()
            with zipfile.ZipFile(file) as archive, zipfile.ZipFile(copy, "w") as checked:
                check.copy(archive, checked)
            values = load_workbook(copy, read_only=True, data_only=True, keep_links=False)
            if len(values.worksheets) < max(check.sheet_count, 1):
                raise ValueError("a sheet is missing")
            formulas = load_workbook(copy, read_only=True, keep_links=False) if check.lacks_results else None
        yield Book(values, formulas, check.asks_for_calculation, check.merged)


@contextlib.contextmanager
def parsing() -> Iterator[None]:
    """Turn openpyxl's errors into `EventError`, and hide its warnings about what it could not save again."""
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    except EventError:
        raise
    except Exception as error:  # it has no class of its own for damaged files
        reason = str(error.__cause__ or error)[:200]
        remedy = "Open it in a spreadsheet program and save it again, or as CSV."
        raise EventError("the Excel workbook cannot be read", seen=reason, remedy=remedy) from None


class _Check:
    """Follows the XML of a workbook's parts, without keeping any of it."""

    def __init__(self) -> None:
        self.sheet_count = self._held_bytes = 0
        self.lacks_results = False
        self.merged: dict[str, list[str]] = {}
        self.asks_for_calculation = False  # openpyxl reports True also if the file does not say so
        self._awaits_result = self._is_text = False

    def copy(self, archive: zipfile.ZipFile, checked: zipfile.ZipFile) -> None:
        parts = [each for each in archive.infolist() if each.filename.lower().endswith((".xml", ".rels"))]
        if (size_bytes := sum(each.file_size for each in parts)) > UNPACKED_SIZE_BYTES_MAX:
            condition = "the workbook unpacks to too many bytes"
            raise EventError(condition, seen=size_bytes, limit=UNPACKED_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY)
        for entry in sorted(parts, key=lambda each: "sheets/" in each.filename):  # calcPr before formulas
            name = entry.filename.replace("\\", "/")
            self._merged = self.merged[name] = []
            with open_member(archive, entry) as part:
                pieces = self._pieces(part)
                if first := next(pieces, b""):
                    is_styles = self._root.endswith("styleSheet")  # openpyxl looks for them in one place
                    with checked.open("xl/styles.xml" if is_styles else name, "w") as target:
                        target.write(first)
                        target.writelines(pieces)

    def _pieces(self, part: IO[bytes]) -> Iterator[bytes]:
        """Yield the checked pieces of a part; none if openpyxl does not need it."""
        parser = self._parser = expat.ParserCreate(namespace_separator=" ")
        parser.StartElementHandler, parser.EndElementHandler = self._start, self._end
        parser.CharacterDataHandler, parser.StartDoctypeDeclHandler = self._text, _refuse_doctype
        self._root = self._tag = self._column = ""
        self._depth = self._line = self._item_depth = self._item_start = self._item_elements = size_bytes = 0
        is_needed = True
        while piece := part.read(_PIECE_BYTES):  # to its end in any case, where the checksum is compared
            if is_needed:
                parser.Parse(piece)
                is_needed = self._root == _SHEET or self._root.rpartition(" ")[2] in _OTHER_ROOTS
            if is_needed:
                size_bytes += len(piece)
                self._held_bytes += len(piece)
                self._check_sizes(size_bytes)
                yield piece

    def _check_sizes(self, size_bytes: int) -> None:
        start = self._item_start if self._item_depth else self._parser.CurrentByteIndex
        if size_bytes - start + _ELEMENT_BYTES * self._item_elements > LINE_SIZE_BYTES_MAX:
            raise too_long("workbook's longest row, text or tag", SPLIT_REMEDY)
        if self._held_bytes > HELD_SIZE_BYTES_MAX:
            condition = "the workbook's texts and styles unpack to too many bytes"
            raise EventError(condition, limit=HELD_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY)

    def _start(self, tag: str, given: dict[str, str]) -> None:
        self._depth += 1
        self._tag = tag
        if self._depth > DEPTH_MAX:
            raise ValueError(f"its XML is nested more than {DEPTH_MAX} deep")
        if not self._item_depth:
            self._start_outside_items(tag, given)
            return
        self._item_elements += 1
        if tag == _CELL:
            self._is_text = given.get("t") == "str"  # an empty text is a result
            if "r" in given:
                previous, self._column = self._column, given["r"].rjust(16)  # so that Z1 is before AA1
                if self._column <= previous:
                    raise ValueError(f"the cells of row {self._line} are out of order")
        elif tag == _FORMULA:
            self._awaits_result = not self._is_text
            self.lacks_results |= self.asks_for_calculation

    def _start_outside_items(self, tag: str, given: dict[str, str]) -> None:
        """Items are rows and shared texts, whose elements openpyxl discards after reading them."""
        self._root = self._root or tag
        if tag == _TEXT or (tag == _ROW and self._root == _SHEET):
            self._item_depth, self._item_start = self._depth, self._parser.CurrentByteIndex
            self._held_bytes += _SHARED_TEXT_BYTES * (tag == _TEXT)
        else:
            self._held_bytes += _ELEMENT_BYTES
        if tag == _ROW:
            line = int(float(given.get("r", self._line + 1)))
            if line <= self._line:
                raise ValueError(f"row {line} comes after row {self._line}")
            if line > ROWS_MAX:
                raise EventError("the sheet has too many rows", limit=ROWS_MAX, remedy=SPLIT_REMEDY)
            self._line, self._column = line, ""
        elif tag.endswith(" Relationship"):
            self.sheet_count += given.get("Type", "").endswith("/worksheet")
        elif tag == f"{_MAIN}mergeCell" and ":" in given.get("ref", ""):
            self._merged.append(given["ref"])
        elif tag.endswith(" calcPr"):
            self.asks_for_calculation = given.get("fullCalcOnLoad") in ("1", "true")
        elif tag == "http://purl.oclc.org/ooxml/spreadsheetml/main workbook":
            remedy = 'Save it as "Excel Workbook (.xlsx)", or as CSV.'
            raise EventError("a Strict Open XML workbook cannot be read", remedy=remedy)

    def _text(self, _: str) -> None:
        if self._tag == _VALUE:
            self._awaits_result = False

    def _end(self, tag: str) -> None:
        self._tag = ""
        if tag == _CELL:
            self.lacks_results |= self._awaits_result
        elif self._depth == self._item_depth:
            self._item_depth = self._item_elements = 0
            if tag == _ROW:
                self._held_bytes -= self._parser.CurrentByteIndex - self._item_start
        self._depth -= 1


def _refuse_doctype(*_: object) -> None:
    raise ValueError("a part has a document type declaration")  # its entities could expand without limit
