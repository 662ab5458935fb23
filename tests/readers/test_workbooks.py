"""Excel workbooks as events and as subscriptions."""

import io
import random
import re
import warnings
import zipfile
from collections.abc import Callable
from datetime import date, datetime, timedelta
from itertools import zip_longest
from typing import Any

import openpyxl
import pytest
from openpyxl import Workbook
from openpyxl.utils.datetime import CALENDAR_MAC_1904
from openpyxl.xml.constants import SHARED_STRINGS, SHEET_MAIN_NS

from pubsub_cluster import read_subscriptions
from pubsub_cluster.base.errors import WindowError
from pubsub_cluster.readers.formats import workbook_xml
from tests.readers.reading import Read, zipped
from tests.support.workbooks import flat, rewritten, saved, strict

HEADER_ONLY = saved(Data=[["a", "b"]])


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
    monkeypatch.setattr(workbook_xml, "UNPACKED_SIZE_BYTES_MAX", 1_000)
    assert "too many bytes" in Read(saved(Data=[["a"], [1]])).errors


def test_rows_do_not_count_as_held(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workbook_xml, "HELD_SIZE_BYTES_MAX", 200_000)
    assert len(Read(by_hand("</row><row>".join([f"<c>{' ' * 1_000}<v>1</v></c>"] * 300))).events) == 300
    for data in (
        merged([["a"], [1]], *(f"A{n}:B{n}" for n in range(2, 1_000))),
        by_hand("", strings="<si/>" * 50_000),
    ):
        assert "texts and styles" in Read(data).errors


@pytest.mark.parametrize(
    ("cells", "message"),
    [
        ("<x>" * 100, "nested more than 64 deep"),
        ("<c/>" * 20_000, "more than 18,278 cells"),
        ("<c><v>" + "1" * (17 << 20), "row, text or tag is too long"),
        ('<c r="' + "1" * (17 << 20), "row, text or tag is too long"),
        ('</row><row r="1048577">', "too many rows"),
    ],
    ids=["depth", "cells", "text", "tag", "rows"],
)
def test_limits_hold_before_the_xml_ends(cells: str, message: str) -> None:
    assert (
        message
        in Read(rewritten(by_hand("@"), lambda text: text.replace("@", cells + " " * 70_000 + "<"))).errors
    )


def empty_styles(text: str) -> str:
    return text.replace('t="inlineStr"', 's="" t="inlineStr"').replace('t="s"', 's="" t="s"')


def wrong_dimension(text: str) -> str:
    return re.sub('<dimension ref=".*?"', '<dimension ref="A1"', text)


@pytest.mark.parametrize("change", [str, strict, flat, empty_styles, wrong_dimension])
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
    changes = {
        "</row></sheetData>": f"</row><row>{cells}</row></sheetData>",
        "<calcPr .*?>": calculation,
        "</cellXfs>": f'<xf numFmtId="{format_id}"/></cellXfs>',
        "</Types>": f'<Override PartName="/xl/sharedStrings.xml" ContentType="{SHARED_STRINGS}"/></Types>',
    }

    def change(text: str) -> str:
        for old, new in changes.items():
            text = re.sub(old, new, text)
        return text

    file = io.BytesIO(rewritten(HEADER_ONLY, change))
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr("xl/sharedStrings.xml", f'<sst xmlns="{SHEET_MAIN_NS}">{strings}</sst>')
    return file.getvalue()


@pytest.mark.parametrize(
    ("data", "value"),
    [
        (by_hand('<c t="s"><v>0</v></c>', strings="<si><t>x_x000D_\ny</t></si>"), "x\r\ny"),
        (by_hand('<c t="str"><f>A1</f><v>_xD83D__xDE00__xD83D_</v></c>'), "😀\ufffd"),
        (by_hand('<c t="inlineStr"><is><r><t>東</t></r><r><t>京</t></r></is></c>'), "東京"),
        (by_hand('<c t="s"><v>0</v></c>', strings="<si><t>a_x005F_x1080_b</t></si>"), "a_x1080_b"),
        (by_hand("<c><is><t>東京</t><rPh><t>トウ</t></rPh></is></c>"), "東京"),
        (by_hand('<c t="d"><v>09:29:59.99999999997</v></c>'), "09:30:00"),
        (by_hand("<c><f>3*1.1</f><v>3.3000000000000003</v></c>"), 3.3),
        (by_hand("<c><v>1234567890123456789</v></c>"), 1234567890123456789),
        (by_hand("<c><f>1-1</f><v>0</v></c>"), 0),
        (by_hand("<c><f>1-1</f><v>0</v></c>", calculation='<calcPr calcId="191029"/>'), 0),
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
        ('r:id="rId2"', 'r:id="rId99"'),
        ('Target="/xl/worksheets/sheet2.xml"', 'Target="/xl/other.xml"'),
        ("</worksheet>", ""),
        ("<worksheet", '<!DOCTYPE w [<!ENTITY a "b">]><worksheet'),
        ("<row><c>", '<row r="3"/><row r="2"><c>'),
        ("sheetData", "other"),
        ("<c><v>1", '<c t="s"><v>1'),
        ("<c><v>1", '<c r="AAAAAAA2"><v>1'),
        ("<v>1", "<v>one"),
    ],
)
def test_a_damaged_workbook_is_never_an_empty_one(old: str, new: str) -> None:
    read = Read(rewritten(by_hand("<c><v>1</v></c>"), lambda text: text.replace(old, new)))
    assert not read.events and "workbook cannot be read" in read.errors


def test_distant_cells_do_not_widen_the_table(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pubsub_cluster.readers.formats.workbook.UNPACKED_SIZE_BYTES_MAX", 100_000)
    monkeypatch.setattr("pubsub_cluster.readers.formats.workbook.SAMPLE_ROWS", 3)
    rows = (f'<c><v>1</v></c><c r="XFD{row}"><v>2</v></c>' for row in range(2, 12))
    read = Read(by_hand("</row><row>".join(rows) + '</row><row r="1048576"><c r="B1048576"><v>2</v></c>'))
    assert (read.events, read.numbers[-2:]) == ([{"a": 1}] * 10 + [{"b": 2}], [11, 1048576])
    assert "cells like XFD2" in read.notes


def test_a_formula_may_give_an_empty_text_beside_one_without_a_result() -> None:
    read = Read(by_hand('<c><v>1</v></c><c t="str"><f>""</f><v/></c></row><row><c><f>A2</f></c>'))
    assert read.events == [{"a": 1}] and [bad.line for bad in read.bad] == [3]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("</fills>", "<fill/></fills>"),
        ("</fills>", "<fill><patternFill><extLst/></patternFill></fill></fills>"),
        ('<family val="2"', '<family val="34"'),
        ('<color theme="1"', '<color rgb="#333333"'),
        ('<cellStyle name="Normal"', "<cellStyle"),
        ('left="0.75"', 'left=""'),
        ("</sheetData>", '</sheetData><autoFilter ref="1:1048576"/>'),
        (
            "</sheets>",
            '</sheets><definedNames><definedName name="_xlnm.Print_Titles" localSheetId="1">'
            "#N/A</definedName></definedNames>",
        ),
        ("</worksheet>", '<extLst><ext uri="x"><f>A1</f><row>7</row></ext></extLst></worksheet>'),
    ],
)
def test_looks_do_not_decide_what_is_read(old: str, new: str) -> None:
    plain = saved(Data=[["item", "price"], ["bike", 450]])
    changed = rewritten(plain, lambda text: re.sub("<definedNames ?/>", "", text).replace(old, new))
    read = Read(changed)
    assert new.encode() in changed
    assert (read.events, read.errors) == ([{"item": "bike", "price": 450}], "")


@pytest.mark.parametrize("code", ['0" days; net"', "0*s", "[Red]0", r"0\h"])
def test_the_text_of_a_format_makes_no_date(code: str) -> None:
    assert Read(saved({"B2": code}, Data=[["a", "b"], ["x", 450]])).events == [{"a": "x", "b": 450}]


def test_nan_is_a_missing_value() -> None:
    read = Read(by_hand("<c><v>1</v></c><c><v>NaN</v></c>"))
    assert (read.events, read.errors) == ([{"a": 1}], "") and "cell B2" in read.notes


def test_reading_leaves_the_warning_filters_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    data = by_hand("<c><v>1</v></c>")
    with monkeypatch.context() as patch:
        for name in ("catch_warnings", "simplefilter", "filterwarnings"):
            patch.delattr(warnings, name)
        events = Read(data).events
    assert events == [{"a": 1}]


def test_pieces_of_a_row_are_joined_unless_they_share_a_column() -> None:
    pieces = [(2, "A"), (2, "B"), (3, "B"), (3, "A"), (3, "A"), (3, "B"), (4, "A")]
    rows = (f'</row><row r="{row}"><c r="{at}{row}"><v>{n}</v></c>' for n, (row, at) in enumerate(pieces))
    events = Read(by_hand("".join(rows))).events
    assert events == [{"a": 0, "b": 1}, {"a": 3, "b": 2}, {"a": 4, "b": 5}, {"a": 6}]


def test_midnight_in_a_rule_is_that_date() -> None:
    def rules(moment: datetime) -> io.BytesIO:
        return io.BytesIO(saved(Rules=[["expr", "Valid until"], ["a = 1", moment]]))

    (item,) = read_subscriptions(rules(datetime(2100, 1, 1)))
    assert item["valid_until"] == 4_102_444_800_000_000
    with pytest.raises(WindowError, match="write text like 2100-01-01T09:30:00Z"):
        list(read_subscriptions(rules(datetime(2100, 1, 1, 9, 30))))


def merged(rows: list[list[Any]], *ranges: str) -> bytes:
    book, file = Workbook(), io.BytesIO()
    sheet = book.create_sheet("Data")
    for row in rows:
        sheet.append(row)
    for each in ranges:
        sheet.merge_cells(each)
    book.save(file)
    return file.getvalue()


def test_a_merged_cell_holds_for_each_of_its_rows() -> None:
    rows: list[list[Any]] = [["id", "expr", "enabled"], ["a", "p > 1", False], ["b", "p > 2"], ["c", "p > 3"]]
    items = read_subscriptions(io.BytesIO(merged(rows, "C2:C3")))
    assert [item.get("enabled", True) for item in items] == [False, False, True]
    rows = [["item", "fee"], ["a", 20], ["b"], ["c", 30], [], ["Total", 70]]
    read = Read(merged(rows, "B2:B3", "A4:A5", "B4:B5"))
    assert [(event["item"], event["fee"]) for event in read.events] == [("a", 20), ("b", 20), ("c", 30)]
    rows[-1] = ["Total", 50]  # the events do not add up to it
    read = Read(merged(rows, "B2:B3"))
    assert read.events[-1] == {"item": "Total", "fee": 50} and "line 6 has 'Total'" in read.notes


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_merges_are_found_across_pieces(encoding: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workbook_xml, "_PIECE_BYTES", 21)
    with zipfile.ZipFile(io.BytesIO(merged([["item", "fee"], ["a", 20], ["b"]], "B2:B3"))) as archive:
        texts = {name: re.sub(r"<\?xml.*?>", "", archive.read(name).decode()) for name in archive.namelist()}
    read = Read(zipped({name: text.encode(encoding) for name, text in texts.items()}))
    assert [event["fee"] for event in read.events] == [20, 20]


@pytest.mark.parametrize(
    ("code", "shown"),
    [
        *((code, [7, 95.5, 100]) for code in ("0%", "0.00%", "#,##0.0 %;[Red]-0.0 %")),
        *((code, [0.07, 0.955, 1]) for code in ('0.00"%"', r"0.00\%", "0.00_%")),
        ("[<1]0%;0", [7, 95.5, 1]),
        ("[>=1]0;[Red]0%", [7, 95.5, 1]),
        ("0.0%;(0.0)", [7, 95.5, 100]),
    ],
)
def test_a_percentage_is_read_as_it_is_shown(code: str, shown: list[float]) -> None:
    rows: list[list[Any]] = [["device", "battery"], ["a", 0.07], ["b", 0.955], ["c", 1]]
    data = saved(dict.fromkeys(["B2", "B3", "B4"], code), Data=rows)
    assert [event["battery"] for event in Read(data).events] == shown


@pytest.mark.parametrize("options", [{}, {"text_columns": "*"}])
def test_percentages_agree_with_their_csv_export(options: dict[str, Any]) -> None:
    data = saved({"B2": "0%", "B3": "0.0%"}, Data=[["device", "battery"], ["a", 0.07], ["b", 0.955]])
    assert Read(data, **options).events == Read("device,battery\na,7%\nb,95.5%\n", **options).events


def test_a_merged_text_identifies_a_total() -> None:
    rows: list[list[Any]] = [
        ["host", "kind", "mb"],
        ["a", "used", 40],
        [None, "free", 70],
        [None, "Total", 110],
    ]
    assert [event["host"] for event in Read(merged(rows, "A2:A4")).events] == ["a"] * 3


def test_a_hidden_sheet_does_not_stand_in_for_an_empty_one() -> None:
    book, file = openpyxl.Workbook(), io.BytesIO()
    (old := book.create_sheet("old")).sheet_state = "hidden"
    for row in ["x", "y"], [1, 2]:
        old.append(row)
    book.save(file)
    assert Read(file.getvalue()).events == []


@pytest.mark.parametrize("header_line", [None, 1, 2])
def test_a_header_may_have_two_rows(header_line: int | None) -> None:
    rows: list[list[Any]] = [["name", "Q1"], [None, "x", "y"], ["a", 2, 3], ["b", 5, 6]]
    read = Read(merged(rows, "A1:A2", "B1:C1"), header_line=header_line)
    assert read.events == [{"name": "a", "x": 2, "y": 3}, {"name": "b", "x": 5, "y": 6}]
    assert (read.numbers, read.errors) == ([3, 4], "")


@pytest.mark.parametrize("key", [1, "k"])
@pytest.mark.parametrize("titles", [[], [["Customers"], []]])
@pytest.mark.parametrize("count", [1, 3])
def test_a_header_of_two_rows_invents_no_event(key: Any, titles: list[list[str]], count: int) -> None:
    event = {"id": key, "name": "Ann", "city": "Oslo", "street": "Elm St"}
    rows = [*titles, ["id", "name", "Address"], [None, None, "city", "street"], *[[*event.values()]] * count]
    top = len(titles) + 1
    read = Read(merged(rows, f"A{top}:A{top + 1}", f"B{top}:B{top + 1}", f"C{top}:D{top}"))
    assert (read.events, read.errors) == ([event] * count, "")


def test_rules_may_have_a_header_of_two_rows() -> None:
    rows: list[list[Any]] = [["expr", "Contact"], [None, "team", "room"], ["p > 1", "ops", "B2"]]
    (item,) = read_subscriptions(io.BytesIO(merged(rows, "A1:A2", "B1:C1")))
    assert (item["expr"], item["metadata"]) == ("p > 1", {"team": "ops", "room": "B2"})


def test_units_and_a_tall_cell_beside_the_table_are_no_part_of_the_header() -> None:
    rows: list[list[Any]] = [["item", "fee"], [None, "EUR"], ["a", 20], ["b", 30]]
    assert Read(merged(rows, "A1:A2")).events == [{"item": "a", "fee": 20}, {"item": "b", "fee": 30}]
    rows = [["item", "fee", "Draft"], *[["a", 20]] * 5]
    assert Read(merged(rows, "C1:C6")).events == [{"item": "a", "fee": 20}] * 5


@pytest.mark.parametrize("header_line", [None, 1, 2])
@pytest.mark.parametrize("key", [1, "k"])
@pytest.mark.parametrize(
    ("header", "ranges"),
    [
        ([["id", "Address"], [None, "city", "street"]], ["B1:C1"]),
        ([["id", "Home"], [None, "Address"], [None, "city", "street"]], ["B1:C1", "B2:C2"]),
        ([["id", "name", "Address"], [None, None, "city", "street"]], ["C1:D1"]),
        ([["Address", None, "id"], ["city", "street"]], ["A1:B1"]),
    ],
)
def test_a_name_beside_a_group_need_not_be_merged(
    header: list[list[Any]], ranges: list[str], key: Any, header_line: int | None
) -> None:
    values = {"id": key, "name": "Ann", "city": "Oslo", "street": "Elm St"}
    event = {b or a: values[b or a] for a, b in zip_longest(header[0], header[-1])}
    read = Read(merged([*header, *[[*event.values()]] * 2], *ranges), header_line=header_line)
    assert (read.events, read.errors) == ([event] * 2, "")


def test_a_wide_cell_alone_joins_no_rows() -> None:
    rows: list[list[Any]] = [["Report", None, None, 2027], ["a", "b", "c"], [1, 2, 3], [1, 2, 3]]
    assert Read(merged(rows, "A1:C1")).events == [{"a": 1, "b": 2, "c": 3}] * 2
    rows = [["Report"], [None, "b", "c"], [0, 2, 3], [1, 2, 3]]  # an index has no name
    assert Read(merged(rows, "A1:C1")).events == [{"b": 2, "c": 3}] * 2
    rows = [["id", "name"], [None, "Ann"], [2, "Bo"]]
    assert Read(merged(rows, "B1:C1")).events == [{"name": "Ann"}, {"id": 2, "name": "Bo"}]
