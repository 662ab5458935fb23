"""Builds spreadsheet files."""

import io
import zipfile
from collections.abc import Callable
from typing import Any

from openpyxl import Workbook

from tests.readers.reading import zipped


def saved(formats: dict[str, str] | None = None, **sheets: list[list[Any]]) -> bytes:
    book, file = Workbook(), io.BytesIO()
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
        for cell, shape in (formats or {}).items():
            sheet[cell].number_format = shape
    book.save(file)
    return file.getvalue()


def rewritten(data: bytes, change: Callable[[str], str]) -> bytes:
    """Apply `change` to the name and the text of each part."""
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        parts = {change(name): change(archive.read(name).decode()).encode() for name in archive.namelist()}
    return zipped(parts)


def strict(text: str) -> str:
    for part in ("spreadsheetml/2006/main", "officeDocument/2006/relationships"):
        new = "http://purl.oclc.org/ooxml/" + part.replace("2006/", "")
        text = text.replace(f"http://schemas.openxmlformats.org/{part}", new)
    return text


def flat(text: str) -> str:
    return text.replace("xl/", "")
