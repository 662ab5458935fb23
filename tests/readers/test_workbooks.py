"""Excel workbooks as events and as subscriptions."""

from __future__ import annotations

import io
import random
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta
from typing import Any

import pytest
from openpyxl import Workbook
from openpyxl.utils.datetime import CALENDAR_MAC_1904

from pubsub_cluster import read_subscriptions
from pubsub_cluster.base.errors import WindowError
from pubsub_cluster.readers.formats import workbook, workbook_xml
from tests.readers.reading import Read, zipped
from tests.support.workbooks import flat, rewritten, saved, strict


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


def test_the_held_parts_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workbook_xml, "HELD_SIZE_BYTES_MAX", 1_000)
    assert "texts and styles" in Read(saved(Data=[["a"], [1]])).errors


def empty_styles(text: str) -> str:
    return text.replace('t="inlineStr"', 's="" t="inlineStr"').replace('t="s"', 's="" t="s"')


@pytest.mark.parametrize("change", [str, strict, flat, empty_styles])
@pytest.mark.parametrize("dates", ["1900", "1904", "iso"])
def test_values_survive_each_way_of_saving(change: Callable[[str], str], dates: str) -> None:
    chance, book, file = random.Random(1), Workbook(iso_dates=dates == "iso"), io.BytesIO()
    if dates == "1904":
        book.epoch = CALENDAR_MAC_1904
    sheet, events = book.worksheets[0], []
    sheet.append(names := ["text", "count", "price", "ok", "day", "at", "time"])
    for _ in range(30):
        at = datetime(1950, 1, 1) + timedelta(seconds=chance.randrange(4 * 10**9))
        text = "x" + "".join(chance.choices('a <&"ø😀\n', k=5)) + "x"
        row = [text, chance.randint(-(10**15), 10**15), chance.randrange(10**9) / 1000, chance.random() < 0.5]
        sheet.append([*row, at.date(), at, at.time()])
        written = [each.isoformat() for each in (at.date(), at, at.time())]
        events.append(dict(zip(names, row + written, strict=True)))
    book.save(file)
    read = Read(rewritten(file.getvalue(), change))
    assert (read.events, read.errors) == (events, "")


def by_hand(cells: str, *, calculation: str = "", strings: str = "", format_id: int = 0) -> bytes:
    """Return a workbook with the columns a and b, and `cells` in the second row."""
    header = "".join(f'<c t="inlineStr"><is><t>{name}</t></is></c>' for name in "ab")
    parts = {
        "workbook.xml": f'<workbook><sheets><sheet name="S" r:id="1"/></sheets>{calculation}</workbook>',
        "_rels/workbook.xml.rels": '<R><Relationship Id="1" Type="x/worksheet" Target="s.xml"/></R>',
        "s.xml": f"<x:w><x:sheetData><row>{header}</row><x:row>{cells}</x:row></x:sheetData></x:w>",
        "sharedStrings.xml": f"<sst>{strings}</sst>",
        "styles.xml": f'<styleSheet><cellXfs><xf/><xf numFmtId="{format_id}"/></cellXfs></styleSheet>',
    }
    return zipped({f"xl/{name}": text.encode() for name, text in parts.items()})


@pytest.mark.parametrize(
    ("data", "value"),
    [
        (by_hand('<c t="s"><v>0</v></c>', strings="<si><t>x_x000D_\ny</t></si>"), "x\r\ny"),
        (by_hand('<c t="s"><v>0</v></c>', strings="<si><t>_x005F_x000D_</t></si>"), "_x000D_"),
        (by_hand('<c t="str"><f>A1</f><v>_xD83D__xDE00__xD83D_</v></c>'), "😀\ufffd"),
        (by_hand("<c><is><r><t>東</t></r><r><t>京</t></r><rPh><t>トウ</t></rPh></is></c>"), "東京"),
        (by_hand("<c><f>3*1.1</f><v>3.3000000000000003</v></c>"), 3.3),
        (by_hand("<c><v>1234567890123456789</v></c>"), 1234567890123456789),
        (by_hand("<c><f>1-1</f><v>0</v></c>"), 0),
        (by_hand('<c t="d"><v>09:29:59.99999999997</v></c>'), time(9, 30).isoformat()),
        (by_hand('<c s="1"><v>1.5</v></c>', format_id=46), "36:00:00"),
        *((by_hand('<c s="1"><v>46053</v></c>', format_id=n), "2026-01-31") for n in (14, 27, 31, 57, 81)),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else ascii(value),
)
def test_stored_cells(data: bytes, value: Any) -> None:
    read = Read(data, header_line=1)
    assert (read.events, read.errors) == ([{"a": value}], "")


def test_a_placeholder_is_not_taken_for_the_result_of_a_formula() -> None:
    zero, asking = "<c><f>B2*2</f><v>0</v></c>", '<calcPr fullCalcOnLoad="1"/>'
    read = Read(by_hand(f"{zero}<c><v>4</v></c>", calculation=asking))
    assert not read.events and "has no result" in read.errors
    read = Read(by_hand(f"{zero}<c><f>2*2</f><v>4</v></c>", calculation=asking))
    assert read.events == [{"a": 0, "b": 4}] and "cell A2" in read.notes


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('<sheet name="S" r:id="1"/>', ""),
        ('r:id="1"', 'r:id="2"'),
        ('Target="s.xml"', 'Target="t.xml"'),
        ("sheetData", "other"),
        ("</x:w>", ""),
        ("<x:w>", '<!DOCTYPE w [<!ENTITY a "b">]><x:w>'),
        ("<c><v>1", '<c t="s"><v>1'),
        ("<c><v>1", '<c r="AAAAAAA2"><v>1'),
        ("<v>1", "<v>one"),
    ],
)
def test_a_damaged_workbook_is_never_an_empty_one(old: str, new: str) -> None:
    read = Read(rewritten(by_hand("<c><v>1</v></c>"), lambda text: text.replace(old, new)))
    assert not read.events and "workbook cannot be read" in read.errors


def test_a_distant_cell_costs_one_row() -> None:
    read = Read(
        by_hand('<c><v>1</v></c></x:row><x:row r="1048576"><c r="XFD1048576" s="1"/><c r="B9"><v>2</v></c>')
    )
    assert (read.events, read.numbers) == ([{"a": 1}, {"b": 2}], [2, 1048576])


def column_of(cells: list[Any], text_rows: Iterable[int]) -> Read:
    rows = [["item", "value"], *(["x", cell] for cell in cells)]
    return Read(saved({f"B{row + 2}": "@" for row in text_rows}, Data=rows))


def test_a_few_text_cells_do_not_retype_stored_numbers() -> None:
    chance = random.Random(1)
    for _ in range(12):
        numbers: list[Any] = [chance.randrange(1, 9_999) / chance.choice([1, 4]) for _ in range(4)]
        odd, value, is_formatted = chance.choice([("60", 60, True), ("6.5", 6.5, True), ("05", "05", False)])
        at = chance.randrange(5)
        read = column_of([*numbers[:at], odd, *numbers[at:]], [at] * is_formatted)
        assert [event["value"] for event in read.events] == [*numbers[:at], value, *numbers[at:]]
        assert f"{odd!r} on line {at + 2}" in read.notes


@pytest.mark.parametrize(
    ("cells", "text_rows", "is_noted"),
    [
        (["3.10", "3.1", "12E3"], range(3), True),
        (["17", "18"], range(2), False),
        (["17", "18", 19], range(2), True),
        ([*map(str, range(600)), 19], range(600), True),
        ([10115, "01067", 80331], [], True),
        ([88123, 5512, 771234, "00417"], [3], True),
        (["0417", 88123, 12], [], True),
        ([4930123456, 4940123, "+4930123457"], [], True),
        (["17", "18", "19"], [2], False),
    ],
)
def test_a_column_of_codes_is_text(cells: list[Any], text_rows: Iterable[int], is_noted: bool) -> None:
    read = column_of(cells, text_rows)
    assert [event["value"] for event in read.events] == list(map(str, cells))
    assert ("was read as text" in read.notes) == is_noted


@pytest.mark.parametrize("odd", ["7.25", "-3", "60"])
def test_one_text_cell_does_not_retype_exported_prices(odd: str) -> None:
    read = column_of(["150.50", "151.50", odd], [2])
    assert [event["value"] for event in read.events] == [150.5, 151.5, float(odd)]
    assert f"{odd!r} on line 4" in read.notes


def test_one_text_cell_does_not_retype_truth_values() -> None:
    read = column_of([True, False, "7.25"], [2])
    assert [event["value"] for event in read.events] == [True, False, "7.25"] and "line 4" in read.notes


def test_a_code_does_not_retype_stored_fractions() -> None:
    assert [event["value"] for event in column_of([1.5, 20, "0417"], []).events] == [1.5, 20, "0417"]


def test_texts_that_become_one_number_are_noted() -> None:
    assert "'3.10' and '3.1'" in column_of(["3.10", "3.2", "3.1"], []).notes
    assert not column_of(["19.90", "5.00", 19.9], []).notes


def test_midnight_in_a_rule_is_that_date() -> None:
    def rules(moment: datetime) -> io.BytesIO:
        return io.BytesIO(saved(Rules=[["expr", "Valid until"], ["a = 1", moment]]))

    (item,) = read_subscriptions(rules(datetime(2100, 1, 1)))
    assert item["valid_until"] == 4_102_444_800_000_000
    with pytest.raises(WindowError, match="write text like 2100-01-01T09:30:00Z"):
        list(read_subscriptions(rules(datetime(2100, 1, 1, 9, 30))))


def test_pieces_of_a_row_are_joined_unless_they_share_a_column() -> None:
    pieces = [(2, "A"), (2, "B"), (3, "B"), (3, "A"), (3, "A"), (3, "B"), (4, "A")]
    rows = (f'</x:row><x:row r="{row}"><c r="{at}{row}"><v>{n}</v></c>' for n, (row, at) in enumerate(pieces))
    events = Read(by_hand("".join(rows))).events
    assert events == [{"a": 0, "b": 1}, {"a": 3, "b": 2}, {"a": 4, "b": 5}, {"a": 6}]
