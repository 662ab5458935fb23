"""Parses the XML parts of an Excel workbook (SpreadsheetML, ECMA-376) into sheets, rows and stored cells.

Only cells, texts, number formats, merges, the epoch and the sheets' visibility are looked at. Elements are
recognised by their local names, so the Transitional and Strict forms are read alike.

Do not replace this with a library. openpyxl refuses a file for a fill, a font or a margin, takes 450 for a
date under some formats, changes escaped text beyond repair and drops missing sheets. It also takes 1.7 times
as long, and warns, which only a filter for the whole process can hide. calamine hides number formats, errors
and formulas without a result, and allocates the whole rectangle of a sparse sheet.
"""

import contextlib
import posixpath
import re
import zipfile
from collections.abc import Iterator
from functools import lru_cache, partial
from itertools import chain
from typing import Any, NamedTuple
from urllib.parse import unquote
from xml.parsers import expat

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.documents import repair_text
from pubsub_cluster.readers.archives import open_member, workbook_part
from pubsub_cluster.readers.containers import UNREADABLE
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, too_long

UNPACKED_SIZE_BYTES_MAX = 1 << 30
HELD_SIZE_BYTES_MAX = 128 << 20
"""For what stays in memory: the parts other than sheets, and the merged ranges."""
ROWS_MAX = 1 << 20  # Excel's own limit
COLUMNS_MAX = 18_278  # column ZZZ
DEPTH_MAX = 64
SPLIT_REMEDY = "Save the sheet as CSV, which has no such limit."

_PIECE_BYTES, _RANGE_BYTES = 1 << 16, 256
_ESCAPE = re.compile(r"_x([0-9A-Fa-f]{4})_")
_MERGE = re.compile(rb"""<(?:\w+:)?mergeCell\s+ref\s*=\s*["']([$A-Za-z]+)(\d+):[$A-Za-z]+(\d+)["']""")
_TRUE = ("1", "true")


class SheetPart(NamedTuple):
    """A worksheet's name, and where it is in the archive."""

    name: str
    is_visible: bool
    part: str


class StoredCell(msgspec.Struct, gc=False):
    """A cell as in the file. `kind` is its attribute ``t``; a shared string is already in `value`."""

    column: int
    kind: str
    style: str
    value: str | None = None
    formula: str | None = None


class WorkbookXml:
    """An open workbook. All methods raise `EventError` if it is damaged."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._archive, self._held_bytes, self._strings = archive, 0, list[str]()
        self._parts = {each.filename.replace("\\", "/").lower(): each for each in archive.infolist()}
        self.sheets: list[SheetPart] = []
        self.number_formats: dict[str, str | int] = {}  # by style: a code, or the number of a built-in one
        self.counts_from_1904 = self.asks_for_calculation = False  # the latter distrusts the stored results
        if (size_bytes := sum(each.file_size for each in archive.infolist())) > UNPACKED_SIZE_BYTES_MAX:
            condition = "the workbook unpacks to too many bytes"
            raise EventError(condition, seen=size_bytes, limit=UNPACKED_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY)
        with _parsing():
            folder, name = posixpath.split(main := workbook_part(archive) or "xl/workbook.xml")
            related = {}  # the kind and part of each relationship, by its id
            for tag, given in self._held(posixpath.join(folder, "_rels", f"{name}.rels")):
                if tag == "Relationship":
                    path = posixpath.normpath(posixpath.join("/", folder, given["Target"].replace("\\", "/")))
                    related[given["Id"]] = given["Type"].rpartition("/")[2], path.lstrip("/")
            self._read_main(main, related)
            for kind, read in ("styles", self._read_styles), ("sharedStrings", self._read_strings):
                part = dict(related.values()).get(kind, posixpath.join(folder, f"{kind}.xml"))
                if part.lower() in self._parts:
                    read(part)

    def rows(self, sheet: SheetPart) -> Iterator[tuple[int, dict[int, StoredCell]]]:
        """Yield the number of each row, and its cells by column.

        Some writers store a row in pieces that have the same number. Pieces that share a column stay apart.
        """
        line, cells, has_data = 0, dict[int, StoredCell](), False
        with _parsing():
            for tag, found in self._items(sheet.part):
                has_data |= tag == "sheetData"
                if tag == "row" and type(found) is tuple:
                    if found[0] > line or not cells.keys().isdisjoint(found[1]):
                        yield line, cells
                        line, cells = found[0], {}
                    cells |= found[1]
            if not has_data:
                raise ValueError(f"the sheet {sheet.name!r} has no sheetData")
        yield line, cells

    def last_merged_rows(self, sheet: SheetPart) -> dict[tuple[int, int], int]:
        """Return the last row of each merged cell, by its first row and column."""
        last_rows, text = {}, b""
        with _parsing():
            # They follow the rows, so a search of the bytes saves parsing the sheet twice. UTF-16 has zeros.
            for piece in self._pieces(sheet.part):
                text = text[-_RANGE_BYTES:] + piece.replace(b"\0", b"")
                for letters, first, last in _MERGE.findall(text) if b"mergeCell" in text else ():
                    self._hold(_RANGE_BYTES)
                    last_rows[int(first), _column(letters.decode())] = int(last)
        return last_rows

    def _read_main(self, main: str, related: dict[str, tuple[str, str]]) -> None:
        for tag, given in self._held(main):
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
        codes, numbers, section = dict[int, str](), list[int](), ""
        for tag, given in self._held(part):
            if tag in ("numFmts", "cellStyleXfs", "cellXfs", "dxfs"):
                section = tag
            elif (section, tag) == ("numFmts", "numFmt"):
                codes[int(given["numFmtId"])] = given.get("formatCode", "")
            elif (section, tag) == ("cellXfs", "xf"):
                numbers.append(int(given.get("numFmtId") or 0))
        self.number_formats = {str(i): codes.get(number, number) for i, number in enumerate(numbers)}

    def _read_strings(self, part: str) -> None:
        self._strings = [text for tag, text in self._held(part) if tag == "si" and type(text) is str]

    def _entry(self, part: str) -> zipfile.ZipInfo:
        if (entry := self._parts.get(part.lower()) or self._parts.get(unquote(part).lower())) is None:
            raise ValueError(f"its part {part} is missing")
        return entry

    def _hold(self, size_bytes: int) -> None:
        self._held_bytes += size_bytes
        if self._held_bytes > HELD_SIZE_BYTES_MAX:
            condition = "the workbook's texts and styles unpack to too many bytes"
            raise EventError(condition, limit=HELD_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY)

    def _held(self, part: str) -> Iterator[tuple[str, Any]]:
        self._hold(self._entry(part).file_size)  # no more is read than the archive declares
        return self._items(part)

    def _pieces(self, part: str) -> Iterator[bytes]:
        with open_member(self._archive, self._entry(part)) as file:
            yield from iter(partial(file.read, _PIECE_BYTES), b"")

    def _items(self, part: str) -> Iterator[tuple[str, Any]]:
        found, size_bytes = _Items(self._strings), 0
        parser = expat.ParserCreate()
        parser.buffer_text = True
        parser.StartElementHandler, parser.EndElementHandler = found.start, found.end
        parser.CharacterDataHandler, parser.StartDoctypeDeclHandler = found.text, _refuse_doctype
        for piece in chain(self._pieces(part), [b""]):
            parser.Parse(piece, not piece)
            size_bytes += len(piece)
            if max(size_bytes - parser.CurrentByteIndex, found.text_size) > LINE_SIZE_BYTES_MAX:
                raise too_long("workbook's longest row, text or tag", SPLIT_REMEDY)
            yield from found.items
            found.items.clear()


class _Items:
    """Collects a part's rows (number and cells), shared strings (text) and other elements (attributes)."""

    def __init__(self, strings: list[str]) -> None:
        self.items: list[tuple[str, Any]] = []
        self.text_size = self._depth = self._line = 0
        self._strings, self._pieces, self._cells = strings, list[str](), list[StoredCell]()
        self._is_in_data = self._is_open = self._is_phonetic = False

    def start(self, name: str, given: dict[str, str]) -> None:
        tag = _local(name)
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise ValueError(f"its XML is nested more than {DEPTH_MAX} deep")
        if not self._is_in_data:
            self._is_in_data = tag in ("sheetData", "sst")
            self.items.append((tag, given))
        elif tag == "c":  # a row or cell without a reference follows the previous one
            cells, letters = self._cells, given.get("r", "").rstrip("0123456789")
            column = _column(letters) if letters else cells[-1].column + 1 if cells else 1
            if len(cells) >= COLUMNS_MAX:
                raise ValueError(f"row {self._line} has more than {COLUMNS_MAX:,} cells")
            cells.append(StoredCell(column, given.get("t") or "n", given.get("s") or "0"))
        elif tag in ("v", "t", "f"):
            self._is_open = not self._is_phonetic
        elif tag == "row":
            previous, self._line = self._line, int(float(given.get("r") or self._line + 1))
            if self._line < previous:
                raise ValueError(f"row {self._line} comes after row {previous}")
            if self._line > ROWS_MAX:
                raise EventError("the sheet has too many rows", limit=ROWS_MAX, remedy=SPLIT_REMEDY)
        elif tag == "rPh":  # the pronunciation of Japanese text
            self._is_phonetic = True

    def end(self, name: str) -> None:
        tag, self._is_open = _local(name), False
        self._depth -= 1
        if tag == "c" or not self._is_in_data:
            return
        if tag == "v":
            cell, value = self._cells[-1], self._take()
            if cell.kind == "s" and value:
                if not 0 <= (idx := int(value)) < len(self._strings):
                    raise ValueError(f"row {self._line} refers to a text that is missing")
                cell.value = self._strings[idx]
            elif cell.value is None:
                cell.value = _unescaped(value)
        elif tag == "is":
            self._cells[-1].kind, self._cells[-1].value = "inlineStr", _unescaped(self._take())
        elif tag == "row" or tag == "si":
            row = self._line, {cell.column: cell for cell in self._cells}
            self.items.append((tag, row if tag == "row" else _unescaped(self._take())))
            self._cells, self._pieces, self.text_size = [], [], 0
        elif tag == "f":
            self._cells[-1].formula = self._take()
        elif tag == "rPh":
            self._is_phonetic = False
        elif tag == "sheetData":
            self._is_in_data = False

    def text(self, piece: str) -> None:
        if self._is_open:
            self._pieces.append(piece)
            self.text_size += len(piece)

    def _take(self) -> str:
        pieces, self._pieces = self._pieces, []
        return "".join(pieces)


@lru_cache(maxsize=256)
def _local(name: str) -> str:
    return name.rpartition(":")[2]


@lru_cache(maxsize=COLUMNS_MAX)
def _column(letters: str) -> int:
    if not re.fullmatch(r"\$?[A-Za-z]{1,3}\$?", letters):
        raise ValueError(f"{letters[:20]!r} is no column")
    return sum((int(letter, 36) - 9) * int(26**i) for i, letter in enumerate(reversed(letters.strip("$"))))


def _unescaped(text: str) -> str:
    """Decode escapes such as ``_x000D_``, which stand for UTF-16 code units (the type ST_Xstring)."""
    return repair_text(_ESCAPE.sub(lambda found: chr(int(found[1], 16)), text)) if "_x" in text else text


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
