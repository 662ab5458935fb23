"""Parses the XML parts of an Excel workbook (SpreadsheetML, ECMA-376) into sheets, rows and stored cells.

Elements are recognised by their local names, so the Transitional and Strict forms are read alike.

No library is used. calamine hides number formats, errors and formulas without a result, and allocates the
whole rectangle of a sparse sheet. openpyxl drops Strict sheets and sheets whose part is missing, and changes
escaped text in a way that cannot be undone.
"""

from __future__ import annotations

import contextlib
import itertools
import posixpath
import re
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import unquote
from xml.parsers import expat

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.archives import workbook_part
from pubsub_cluster.readers.containers import UNREADABLE
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, too_long

HELD_SIZE_BYTES_MAX = 128 << 20
"""For the parts other than sheets, such as the shared strings, which are held in memory."""
COLUMNS_MAX = 18_278
"""Column ZZZ. Excel's own limit is 16,384."""
SPLIT_REMEDY = "Save the sheet as CSV, which has no such limit."

_PIECE_BYTES = 1 << 16
_ESCAPE = re.compile(r"_x([0-9A-Fa-f]{4})_")
_TRUE = ("1", "true")


class SheetPart(NamedTuple):
    """A worksheet's name, and where it is in the archive."""

    name: str
    is_visible: bool
    part: str


@dataclass(slots=True)
class StoredCell:
    """A cell as in the file. `kind` is its attribute ``t``; a shared string is already in `value`."""

    column_idx: int
    kind: str
    style: str
    value: str | None = None
    formula: str | None = None


class WorkbookXml:
    """An open workbook. All methods raise `EventError` if it is damaged.

    Attributes
    ----------
    sheets : list of SheetPart
    number_formats : dict
        For each value of `StoredCell.style`, the code of a custom format or the number of a built-in one.
    counts_from_1904 : bool
    asks_for_calculation : bool
        Its writer says that the stored results of formulas must be computed again.
    """

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._archive, self._held_bytes = archive, 0
        self._parts = {each.filename.replace("\\", "/").lower(): each for each in archive.infolist()}
        self.sheets: list[SheetPart] = []
        self.number_formats: dict[str, str | int] = {}
        self.counts_from_1904 = self.asks_for_calculation = False
        self._strings: list[str] = []
        with _parsing():
            main = workbook_part(archive) or "xl/workbook.xml"
            related = self._relationships(main)
            self._read_main(main, related)
            by_kind, folder = dict(related.values()), posixpath.dirname(main)
            if (part := by_kind.get("styles", posixpath.join(folder, "styles.xml"))).lower() in self._parts:
                self._read_styles(part)
            part = by_kind.get("sharedStrings", posixpath.join(folder, "sharedStrings.xml"))
            if part.lower() in self._parts:
                self._read_strings(part)

    def rows(self, sheet: SheetPart) -> Iterator[tuple[int, list[StoredCell]]]:
        """Yield the number and cells of each row.

        Some writers store a row in pieces that have the same number. Pieces that share a column stay apart.
        """
        for line, pieces in itertools.groupby(self._stored_rows(sheet), lambda row: row[0]):
            cells: list[StoredCell] = []
            taken: set[int] = set()
            for _, more in pieces:
                columns = {cell.column_idx for cell in more}
                if taken & columns:
                    yield line, cells
                    cells, taken = [], set()
                cells += more
                taken |= columns
            yield line, cells

    def _stored_rows(self, sheet: SheetPart) -> Iterator[tuple[int, list[StoredCell]]]:
        found = _Rows(self._strings)
        with _parsing():
            for _ in self._parse(sheet.part, found.start, found.end, found.text):
                rows, found.rows = found.rows, []
                yield from rows
            if not found.has_data:
                raise ValueError(f"the sheet {sheet.name!r} has no sheetData")

    def _relationships(self, main: str) -> dict[str, tuple[str, str]]:
        """Return the kind and part of each relationship, by its id."""
        folder, name = posixpath.split(main)
        related = {}
        for tag, given in self._elements(posixpath.join(folder, "_rels", f"{name}.rels")):
            if tag == "Relationship":
                path = posixpath.join("/", folder, given["Target"].replace("\\", "/"))
                related[given["Id"]] = given["Type"].rpartition("/")[2], posixpath.normpath(path).lstrip("/")
        return related

    def _read_main(self, main: str, related: dict[str, tuple[str, str]]) -> None:
        for tag, given in self._elements(main):
            if tag == "workbookPr":
                self.counts_from_1904 |= given.get("date1904") in _TRUE
            elif tag == "calcPr":
                self.asks_for_calculation = given.get("fullCalcOnLoad") in _TRUE
            elif tag == "sheet":
                link = next((value for key, value in given.items() if key.endswith(":id")), "")
                is_visible = given.get("state", "visible") == "visible"
                if not link and not is_visible:  # a macro module of a converted Excel 95 file
                    continue
                if link not in related:
                    raise ValueError(f"the sheet {given['name']!r} is missing")
                kind, part = related[link]
                if kind not in ("chartsheet", "dialogsheet"):
                    self.sheets.append(SheetPart(_unescaped(given["name"]), is_visible, part))
        if not self.sheets:
            raise ValueError("it has no worksheet")

    def _read_styles(self, part: str) -> None:
        codes: dict[int, str] = {}
        numbers: list[int] = []
        section = ""
        for tag, given in self._elements(part):
            if tag in ("numFmts", "cellStyleXfs", "cellXfs", "dxfs"):
                section = tag
            elif (section, tag) == ("numFmts", "numFmt"):
                codes[int(given["numFmtId"])] = given.get("formatCode", "")
            elif (section, tag) == ("cellXfs", "xf"):
                numbers.append(int(given.get("numFmtId") or 0))
        self.number_formats = {str(i): codes.get(number, number) for i, number in enumerate(numbers)}

    def _read_strings(self, part: str) -> None:
        found = _Texts()

        def end(name: str) -> None:
            if _local(name) == "si":
                self._strings.append(_unescaped(found.take()))
            else:
                found.end(name)

        self._hold(part)
        for _ in self._parse(part, found.start, end, found.text):
            pass

    def _elements(self, part: str) -> Iterator[tuple[str, dict[str, str]]]:
        found: list[tuple[str, dict[str, str]]] = []
        self._hold(part)
        for _ in self._parse(part, lambda name, given: found.append((_local(name), given))):
            yield from found
            found.clear()

    def _entry(self, part: str) -> zipfile.ZipInfo:
        if (entry := self._parts.get(part.lower()) or self._parts.get(unquote(part).lower())) is None:
            raise ValueError(f"its part {part} is missing")
        return entry

    def _hold(self, part: str) -> None:
        """Go by the size that the archive declares; `zipfile` reads no more than that."""
        self._held_bytes += self._entry(part).file_size
        if self._held_bytes > HELD_SIZE_BYTES_MAX:
            raise EventError(
                "the workbook's texts and styles unpack to too many bytes",
                seen=self._held_bytes,
                limit=HELD_SIZE_BYTES_MAX,
                remedy=SPLIT_REMEDY,
            )

    def _parse(
        self,
        part: str,
        start: Callable[[str, dict[str, str]], None],
        end: Callable[[str], None] | None = None,
        text: Callable[[str], None] | None = None,
    ) -> Iterator[None]:
        """Call the handlers for a part, and yield after each piece of it."""
        parser = expat.ParserCreate()
        parser.buffer_text = True
        parser.StartElementHandler, parser.EndElementHandler, parser.CharacterDataHandler = start, end, text
        parser.StartDoctypeDeclHandler = _refuse_doctype
        with self._archive.open(self._entry(part)) as file:
            size_bytes = 0
            while piece := file.read(_PIECE_BYTES):
                parser.Parse(piece, False)
                size_bytes += len(piece)
                if size_bytes - parser.CurrentByteIndex > LINE_SIZE_BYTES_MAX:  # expat holds an open tag
                    raise ValueError(f"a tag in {part} does not end")
                yield
        parser.Parse(b"", True)
        yield


class _Texts:
    """Collects the runs of a string, without the phonetic guides of Japanese text."""

    def __init__(self) -> None:
        self._pieces: list[str] = []
        self._is_open = self._is_phonetic = False

    def start(self, name: str, given: dict[str, str]) -> None:
        tag = _local(name)
        self._is_phonetic |= tag == "rPh"
        self._is_open = tag == "t" and not self._is_phonetic

    def end(self, name: str) -> None:
        self._is_open = False
        self._is_phonetic &= _local(name) != "rPh"

    def text(self, piece: str) -> None:
        if self._is_open:
            self._pieces.append(piece)

    def take(self) -> str:
        pieces, self._pieces = self._pieces, []
        return "".join(pieces)


class _Rows(_Texts):
    """Collects the rows of a sheet. A row or cell without a reference follows the previous one."""

    def __init__(self, strings: list[str]) -> None:
        super().__init__()
        self.rows: list[tuple[int, list[StoredCell]]] = []
        self.has_data = self._is_in_data = False
        self._strings = strings
        self._line = self._row_bytes = 0
        self._cells: list[StoredCell] = []

    def start(self, name: str, given: dict[str, str]) -> None:
        tag = _local(name)
        if not self._is_in_data:
            self._is_in_data = tag == "sheetData"
            self.has_data |= self._is_in_data
        elif tag == "c":
            cells = self._cells
            if reference := given.get("r"):
                column_idx = _column_idx(reference.rstrip("0123456789"))
            else:
                column_idx = cells[-1].column_idx + 1 if cells else 0
            if len(cells) >= COLUMNS_MAX:
                raise ValueError(f"row {self._line} has more than {COLUMNS_MAX:,} cells")
            cells.append(StoredCell(column_idx, given.get("t") or "n", given.get("s") or "0"))
        elif tag == "v" or tag == "f":
            self._is_open = True
        elif tag == "row":
            self._line = int(float(given.get("r") or self._line + 1))
            self._row_bytes = 0
        else:
            super().start(name, given)

    def end(self, name: str) -> None:
        if not self._is_in_data:
            return
        tag, self._is_open = _local(name), False
        if tag == "v":
            cell, value = self._cells[-1], self.take()
            if cell.kind == "s" and value:
                if not 0 <= (idx := int(value)) < len(self._strings):
                    raise ValueError(f"row {self._line} refers to a text that is missing")
                cell.value = self._strings[idx]
            elif cell.value is None:
                cell.value = _unescaped(value)
        elif tag == "c":
            pass
        elif tag == "row":
            self.rows.append((self._line, self._cells))
            self._cells = []
        elif tag == "is":
            cell = self._cells[-1]
            cell.kind, cell.value = "inlineStr", _unescaped(self.take())
        elif tag == "f":
            self._cells[-1].formula = self.take()
        elif tag == "sheetData":
            self._is_in_data = False
        else:
            super().end(name)

    def text(self, piece: str) -> None:
        if self._is_open:
            self._pieces.append(piece)
            self._row_bytes += len(piece)
            if self._row_bytes > LINE_SIZE_BYTES_MAX:
                raise too_long(f"row on line {self._line}", "Nothing after it was read.")


@lru_cache(maxsize=256)
def _local(name: str) -> str:
    return name.rpartition(":")[2]


@lru_cache(maxsize=COLUMNS_MAX)
def _column_idx(letters: str) -> int:
    if not re.fullmatch(r"\$?[A-Za-z]{1,3}\$?", letters):
        raise ValueError(f"{letters[:20]!r} is no column")
    number = 0
    for letter in letters.strip("$").upper():
        number = 26 * number + ord(letter) - ord("A") + 1
    return number - 1


def _unescaped(text: str) -> str:
    """Decode escapes such as ``_x000D_``, which stand for UTF-16 code units (the type ST_Xstring)."""
    if "_x" not in text:
        return text
    units = _ESCAPE.sub(lambda found: chr(int(found[1], 16)), text)
    return units.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


def _refuse_doctype(*_: object) -> None:
    raise ValueError("a part has a document type declaration")  # its entities could expand without limit


@contextlib.contextmanager
def _parsing() -> Iterator[None]:
    try:
        yield
    except EventError:
        raise
    except (expat.ExpatError, ValueError, LookupError, OverflowError, *UNREADABLE) as error:
        raise damaged(str(error)) from None


def damaged(reason: str) -> EventError:
    """Return the error for a workbook that does not follow its format."""
    remedy = "Open it in a spreadsheet program and save it again, or as CSV."
    return EventError("the Excel workbook cannot be read", seen=reason[:200], remedy=remedy)
