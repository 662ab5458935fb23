"""Excel workbooks as events and as subscriptions."""

from __future__ import annotations

import io
from datetime import date, datetime
from typing import Any

import pytest
from openpyxl import Workbook

from pubsub_cluster import read_subscriptions
from pubsub_cluster.readers.formats import workbook
from tests.readers.reading import Read, zipped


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


def test_cells_keep_their_meaning_below_a_title() -> None:
    header, time = ["zip", "kg", "day", "at", "ok"], datetime(2026, 3, 5, 9, 30)
    data = saved({"A4": "00000"}, Data=[["Report"], [], header, [1067, 1.234, date(2026, 3, 5), time, True]])
    event = {"zip": "01067", "kg": 1.234, "day": "2026-03-05", "at": "2026-03-05T09:30:00", "ok": True}
    for read in (Read(data), Read(zipped({"a.xlsx": data}))):
        assert (read.events, read.numbers, read.errors) == ([event], [4], "")


def test_formulas_without_results_and_errors_are_reported() -> None:
    read = Read(saved({"B4": "0.0"}, Data=[["a", "b"], [1, "=A2*2"], [2, "#DIV/0!"], [3]]))
    assert read.events == [{"a": 2}, {"a": 3}]
    assert "data:2: the formula in column 'b' has no result" in read.errors and "#DIV/0!" in read.notes


def test_sheets_are_chosen_and_others_noted() -> None:
    rules = [["id", "expr", "valid_until"], [7, "a = 1", date(2100, 1, 1)]]
    data = saved(Cover=[["Read me"]], May=[["a", "b"], [1, 2]], June=[["a", "b"], [3, 4]], Rules=rules)
    assert Read(data).events == [{"a": 1, "b": 2}] and "'June'" in Read(data).notes
    assert (Read(data, sheet="June").events, Read(data, sheet="June").notes) == ([{"a": 3, "b": 4}], "")
    assert "no such sheet" in Read(data, sheet="July").errors
    (item,) = read_subscriptions(io.BytesIO(data))
    assert (item["id"], item["valid_until"]) == ("7", 4_102_444_800_000_000)


def test_the_unpacked_size_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workbook, "UNPACKED_SIZE_BYTES_MAX", 1_000)
    assert "too many bytes" in Read(saved(Data=[["a"], [1]])).errors
