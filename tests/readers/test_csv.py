"""CSV as spreadsheets save it."""

import random
from typing import Any

import pytest

from pubsub_cluster import Schema
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.cells import ALL_READINGS
from pubsub_cluster.readers.formats import csv_arrow, csv_rows
from tests.readers.reading import Read

PLAIN = "zip,price,ok,city\n01234,1234.5,true,Köln\n10115,-7,FALSE,NA\n"
GERMAN = PLAIN.replace(",", ";").replace("1234.5", "1.234,5")
EVENTS = [
    {"zip": "01234", "price": 1234.5, "ok": True, "city": "Köln"},
    {"zip": "10115", "price": -7, "ok": False, "city": "NA"},
]


@pytest.mark.parametrize(
    "text",
    [
        PLAIN,
        GERMAN,
        "sep=;\n" + GERMAN,
        "Prices, by city;;;\n;;;\n" + GERMAN,
        "Prices\n" + PLAIN,
        "Report,Prices\nBy,shop\nYear,2026\nUnit,EUR\nPage,one\n\n" + PLAIN,
        PLAIN.replace(",", "\t"),
        PLAIN.replace(",", "|"),
        PLAIN.replace(",", ", "),
        PLAIN.replace("\n", ",\n,,,,\n \n"),
        PLAIN.replace("1234.5", '"1,234.5"'),
        PLAIN.replace("zip", ",zip").replace("\n0", "\n7,0").replace("\n1", "\n8,1"),
        PLAIN + PLAIN.partition("\n")[0],
    ],
)
def test_csv_variants_give_the_same_events(text: str) -> None:
    read = Read(text)
    assert (read.events, read.errors) == (EVENTS, "")


@pytest.mark.parametrize(
    ("text", "message", "options", "value"),
    [
        ("a;b\n1.234;x\n", "--decimal", {"decimal": ","}, 1234),
        ('a,b\n"1,234",x\n', "--decimal", {"decimal": ","}, 1.234),
        ("a,b\n01/02/2026,x\n", "--date-format", {"date_format": "%d/%m/%Y"}, "2026-02-01"),
        ("a,2026\n1,2\n", "--header-line", {"header_line": 1}, 1),
        ("a,b\n1,x\n2,x\n3b,x\n", "'3b' on line 4", {"text_columns": ["a"]}, "1"),
        ("a,b\n5 kg,x\n", "remove units", {"text_columns": "a"}, "5 kg"),
    ],
)
def test_options_resolve_each_ambiguity(text: str, message: str, options: dict[str, Any], value: Any) -> None:
    doubtful, settled = Read(text, "e.csv"), Read(text, "e.csv", **options)
    assert message in doubtful.errors + doubtful.notes
    assert (settled.events[0]["a"], settled.errors, settled.notes) == (value, "", "")


def test_the_schema_decides_types() -> None:
    domains = {"zip": "string", "n": "integer", "ok": "boolean", "at": "timestamp"}
    schema = Schema.from_json({"attributes": [{"name": k, "domain": v} for k, v in domains.items()]})
    (event,) = Read("zip,n,ok,at\n10115,007,1,17\n", schema=schema).events
    assert repr(event) == repr({"zip": "10115", "n": 7, "ok": True, "at": 17})


@pytest.mark.long
def test_pyarrow_agrees_with_the_standard_library(monkeypatch: pytest.MonkeyPatch) -> None:
    usual = [
        ["1", "-20", "0", ""],
        ["0.5", "1e3", "NA"],
        ['"1,5"', "2"],
        ["x", "ö y"],
        ["true", "False", "1"],
        ["$5", "($1.50)", "-$7"],
        ["08", "10", "t"],
        [""],
    ]
    odd = ["007", "0x1F", "+5", "inf", "NAN", " 3 ", " ", "-", "1.234", "9007199254740993", "9" * 20, "1e999"]
    odd += [
        '"a\nb"',
        'a"b',
        '"a"b',
        '"',
        '""',
        "1",
        "tRue",
        "c",
        "\u00a0x",
        ".5",
        "5.",
        "-007",
        "1_0",
        "'-5",
        "'01",
        '"=""7"""',
        '"1,250"',
        "a\rb",
        *("12E3", "5 €", "15%", "$ -", "WAHR", "1 000", "٣"),
    ]
    chance, tables, read_table = random.Random(1), [], csv_arrow.read_table
    monkeypatch.setattr(csv_arrow, "read_table", lambda *args: tables.append(read_table(*args)) or tables[-1])
    for _ in range(600):
        columns, separator = chance.choices(usual, k=3), chance.choice(",;\t")
        rows = [
            [chance.choice(odd if chance.random() < 0.08 else each) for each in columns] for _ in range(5)
        ]
        text = "".join(separator.join(row) + chance.choice(["\n", "\r\n"]) for row in ["abc", *rows])
        results = []
        for size in (0, 1 << 30):
            monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", size)
            read = Read(text, separator=separator, header_line=1, readings=ALL_READINGS)
            results.append((read.events, read.numbers, read.errors, sorted(read.notes.splitlines())))
        assert results[0] == results[1], text
    assert sum(table is not None for table in tables) > 200


def test_dates_that_would_compare_wrongly_are_noted() -> None:
    assert "day numbers" in Read("due_date,b\n46024,x\n").notes
    assert not Read("due_date,price\n2026-01-02 10:00+01:00,46024\n").notes


@pytest.mark.parametrize(
    ("text", "values", "message"),
    [
        ("a;version\n1.250;2.4\n980;2.5\n", [980], "--decimal"),
        ('a,b\n"-337,49",A-17\n"+50,00",20260302.17\n', [-337.49, 50], ""),
        ("a;b\n1.250;2,5\n", [1250], "because 'b' has a decimal comma"),
        ("a;b\n1.250;2.5\n1.000.000;2.5\n", [1250, 1_000_000], ""),
        ('a,b\n1.250,"2,5"\n', [], "--decimal"),
        ("a,b\n12.50,x\n'-75.60,y\n", [12.5, -75.6], "guard"),
        ('a,b\n="10115",x\n', ["10115"], "guard"),
        ("a,b\n't Zand,x\n", ["'t Zand"], ""),
    ],
)
def test_each_column_has_its_own_marks(text: str, values: list[Any], message: str) -> None:
    read = Read(text, "e.csv")
    assert [event["a"] for event in read.events] == values
    assert message in read.errors + read.notes


def test_repeated_column_names_are_numbered() -> None:
    read = Read("a,a,a_2\n1,2,3\n", "e.csv")
    assert read.events == [{"a": 1, "a_3": 2, "a_2": 3}] and "'a_3'" in read.notes


@pytest.mark.parametrize("zero_count", [1, 8, 512])
@pytest.mark.parametrize("row_count", [1, 3, 50_000])
@pytest.mark.parametrize(("before", "after"), [("", ""), ("", "2,y\n3,z\n"), ("2,y", ""), ("2,", "y\n3,z\n")])
def test_a_row_with_zero_bytes_is_bad(zero_count: int, row_count: int, before: str, after: str) -> None:
    read = Read("a,b\n" + "1,x\n" * row_count + before + "\0" * zero_count + after)
    assert read.events == [{"a": 1, "b": "x"}] * row_count + [{"a": 3, "b": "z"}] * bool(after)
    assert [each.line for each in read.bad] == [row_count + 2] and "the row has zero bytes" in read.errors


@pytest.mark.parametrize("zero_count", [8, 512, 1 << 20])
def test_zero_bytes_do_not_become_part_of_a_name(zero_count: int) -> None:
    read = Read("\0" * zero_count + PLAIN)
    assert not read.events and "the header has zero bytes" in read.errors


def test_a_zero_byte_is_no_separator() -> None:
    with pytest.raises(CallerError, match="invalid separator"):
        Read("a\0b\n1\0x\n", separator="\0")
