"""Quotes, separators, headers and totals of tables."""

import io
import random
from typing import Any

import pytest

from pubsub_cluster import read_subscriptions
from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.readers import Reader, ReadOptions, source, streams
from pubsub_cluster.readers.formats import csv_rows
from tests.readers.reading import Read


def test_quoted_line_breaks_may_span_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "SAMPLE_SIZE_BYTES", 8)
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0)
    for size in range(1, 30):
        monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", size)
        read = Read('a,b\n1,x\n2,"y\n\n3,""z"""\n4,5" disk\n')
        assert [each["b"] for each in read.events] == ["x", 'y\n\n3,"z"', '5" disk']
        assert read.numbers == [2, 3, 6]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('a,b\n1,"x\n2,y\n', "line 2 is never closed"),
        ('a,b\n1,"x\n2,"y"\n', "up to line 3 is not valid CSV"),
        ("a,b\n1,2,3\n", "more fields"),
    ],
)
def test_malformed_csv_is_reported(text: str, message: str) -> None:
    read = Read(text, "e.csv")
    assert message in read.errors and not read.events


@pytest.fixture(params=["csv", "pyarrow"])
def parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0 if request.param == "pyarrow" else 1 << 30)


def table(titles: list[str], separator: str) -> str:
    rows = [f"{n}{separator}{title}{separator}5\n" for n, title in enumerate(titles)]
    return separator.join(["id", "title", "price\n"]) + "".join(rows)


def rules(text: str, **options: Any) -> list[Any]:
    return [item["expr"] for item in read_subscriptions(io.BytesIO(text.encode()), **options)]


@pytest.mark.usefixtures("parser")
@pytest.mark.parametrize(
    ("separator", "written", "meant"),
    [
        ("\t", ['"Classic oak', "Lamp", 'Monitor 27"', "Chair"], None),
        ("\t", ['"Classic oak', "Lamp, red", "Chair, blue"], None),
        ("\t", ['"Heroes"', '"Weird Al" live', "Lamp"], None),
        (",", ['"Classic" oak', 'Monitor 27"'], None),
        (",", [r'"27\" wide"', r'"a\\b, \d"', r'"27\""'], ['27" wide', r"a\b, \d", '27"']),
        (",", [r'"a\",b"'], ['a",b']),
        (",", ['"C:\\temp\\"', '"a, b"  '], ["C:\\temp\\", "a, b"]),
        ("\t", ['"two\nlines"', '"27"""'], ["two\nlines", '27"']),
        (",", ['"Main St, 4\nSpringfield, IL"'], ["Main St, 4\nSpringfield, IL"]),
    ],
)
def test_the_style_of_quotes_is_found(separator: str, written: list[str], meant: list[str] | None) -> None:
    read = Read(table(written, separator), "e.csv")
    assert ([event["title"] for event in read.events], read.errors) == (meant or written, "")


@pytest.mark.usefixtures("parser")
@pytest.mark.parametrize("late", [['"Oak', "Lamp", '27"'], ['"Oak', "Lamp"], ['"Oak" table']])
def test_a_late_stray_quote_loses_no_row(late: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "SAMPLE_SIZE_BYTES", 64)
    monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", 64)
    titles = ["Desk"] * 40 + late + ["Desk"] * 40
    read = Read(table(titles, "\t"))
    assert ([event["title"] for event in read.events], read.errors) == (titles, "")
    # The first title has lost its quotes by then, which the user has to learn.
    titles[0] = '"Heroes"'
    assert "--quotes" in Read(table(titles, "\t")).errors
    assert [event["title"] for event in Read(table(titles, "\t"), quotes="none").events] == titles


@pytest.mark.usefixtures("parser")
def test_ambiguous_quotes_are_refused_and_the_option_settles_them() -> None:
    text = table(['"Oak', "Lamp", '27"', "Chair"], ",")
    assert "look like rows" in Read(text).errors and "--quotes" in Read(text).errors
    assert [len(Read(text, quotes=style).events) for style in ("none", "double")] == [4, 2]
    read = Read(table(['"Lamp"', '"Monitor 27" wide"', '"Desk"'], ","))
    assert [event["title"] for event in read.events] == ["Lamp", "Desk"] and "line 3" in read.errors


def test_rules_keep_their_quotes_and_rows() -> None:
    for texts in (['"road bike', "lamp", 'monitor 27"'], ['"road bike" -kids']):
        text = "id\texpr\n" + "".join(f"{n}\t{each}\n" for n, each in enumerate(texts))
        assert rules(text) == texts
    with pytest.raises(EventError, match="part of the expression"):
        rules('id\texpr\n1\t"road bike"\n')
    assert rules('"id"\t"expr"\n1\t"a AND b"\n') == ["a AND b"]
    assert rules("id;expr;note\na;n IN (1, 2, 3)\nb;n IN (4, 5, 6)\n") == ["n IN (1, 2, 3)", "n IN (4, 5, 6)"]


@pytest.mark.parametrize(
    "text",
    [
        "item;price\nlamp;4,0;\ndesk;70,0;\n",
        "item;price;note\nlamp;4,0\ndesk;70,0\n",
        "Shop, north\nSales, May\n\nitem;price\nlamp;4,0\ndesk;70,0\n",
        "# Export\n# sites: north, south\nitem,price\nlamp,4\ndesk,70\n",
        "#sites: north, south\nitem,price\nlamp,4\ndesk,70\n",
        "Account,1234\nPeriod,January\n\nitem,price\nlamp,4\ndesk,70\n",
        "Account,Main\nPeriod,January\n\nitem,price\nlamp,4\ndesk,70\n",
        "Account:,Main\nPeriod:,January\nitem,price\nlamp,4\ndesk,70\n",
        "One\nTwo\nThree\nFour\nFive\nSix\nitem,price\nlamp,4\ndesk,70\n",
        "item,price\n,$\nlamp,4\ndesk,70\n",
        "item,price\n[-],[EUR]\nlamp,4\ndesk,70\n",
        'item;price;at\nlamp;4,0;"Main St\nBonn, DE"\ndesk;70,0;"Elm St\nUlm, DE"\n',
        "#,item,price\n1,lamp,4\n2,desk,70\n",
    ],
)
def test_separator_and_header_are_found(text: str) -> None:
    read = Read(text, "e.csv")
    found = [(event.get("item"), event.get("price")) for event in read.events]
    assert (found, read.errors) == ([("lamp", 4), ("desk", 70)], "")


def test_a_row_of_words_is_no_header_and_two_headers_are_refused() -> None:
    for text in ("item,price\nlamp,unknown\ndesk,70\n", "item,price\n\nlamp,n/a\ndesk,70\n"):
        assert [event["item"] for event in Read(text, "e.csv").events] == ["lamp", "desk"]
    read = Read("Report,Sales\nYear,2026\n\nitem,price\nlamp,4\n", "e.csv")
    assert "line 1 or line 4" in read.errors and "--header-line" in read.errors


@pytest.mark.usefixtures("parser")
@pytest.mark.parametrize(
    ("rows", "kept"),
    [
        ("a;1;40 b;2;70 Total;3;110", "a b"),
        ("Total;3;110 a;1;40 b;2;70", "a b"),
        ("a;1;40 b;2;70 Subtotal;;110 c;1;5 Subtotal;;5 TOTAL:;;115 d;1;2", "a b c d"),
        ("a;1;1.000,50€ b;2;-0,25€ Summe;;1.000,25€", "a b"),
        ("a;10;40 b;20;70 Total;30;55", "a b"),
        ("Shell;1;40 BP;2;50 Total;3;70", "Shell BP Total"),
        ("Shell;;40 Total;;40", "Shell Total"),
        ("Shell;;40 Total;;70 Total;;5 BP;;5 Sum;;120", "Shell Total Total BP"),
    ],
)
def test_a_row_is_a_total_only_if_it_adds_up(rows: str, kept: str) -> None:
    text = "name;count;price\n" + rows.replace(" ", "\n")
    assert [event["name"] for event in Read(text, "e.csv").events] == kept.split()
    assert len(Read(text, "e.csv", text_columns="*").events) == len(rows.split())


@pytest.mark.usefixtures("parser")
@pytest.mark.parametrize("form", ["{}", "${}"])
def test_a_total_adds_up_all_stretches(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "SAMPLE_SIZE_BYTES", 64)
    monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", 64)
    read = Read("name,price\n" + f"a,{form.format(1.5)}\n" * 100 + f"Total,{form.format(150)}\n")
    assert len(read.events) == 100 and "line 102" in read.notes


@pytest.mark.parametrize(
    "rows",
    [
        'a,p > 1,"see\nb,p > 2\nc,p > 3,28"',
        'a,p > 1,"see\nb,p > 2\nc,p > 3\nd,p > 4\ne,28"',
        'a,"road bike\nb,monitor 27"',
    ],
)
def test_stray_quotes_around_short_rules_are_refused(rows: str) -> None:
    with pytest.raises(EventError, match="look like rows"):
        rules(f"id,expr,note\n{rows}\n")


@pytest.mark.parametrize("expr", ["p IN (\n1,2,\n3)", "p = 1 AND\nq = 'a,b'"])
def test_a_rule_and_its_note_may_have_several_lines(expr: str) -> None:
    assert rules(f'id,expr,note,team\na,"{expr}","Hello,\nsee this, please",x\n') == [expr]


@pytest.mark.usefixtures("parser")
def test_stray_quotes_around_short_events_are_refused() -> None:
    assert "look like rows" in Read('id,n,note\n1,5,"see\n2,6\n3,7,28"\n', "e.csv").errors


def test_both_parsers_find_the_same_totals(monkeypatch: pytest.MonkeyPatch) -> None:
    draw, kinds = random.Random(0), set()
    names, amounts = ["a", "b", "c", "Total Recall", "Total", "Subtotal"], ["", "10", "20", "30"]
    for _ in range(150):
        rows = [[draw.choice(names), *draw.choices(amounts, k=2)] for _ in range(6)]
        text = "name,code,price\n" + "".join(",".join(row) + "\n" for row in [["a", "10", "10"], *rows])
        options: dict[str, Any] = {"format": "csv", "text_columns": draw.choice([(), ("code",)])}
        monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 1 << 30)
        expected = Read(text, **options)
        monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0)
        read = Read(text, **options)
        assert (read.events, read.notes) == (expected.events, expected.notes)
        reader = Reader(io.BytesIO(text.encode()), ReadOptions(**options), on_note=lambda _: None)
        (block,) = reader.blocks(tables=True)
        kinds.add(block.table is None)
    assert len(kinds) == 2


def test_a_name_like_a_label_does_not_need_the_row_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0)
    text = b"title,genre,minutes\nUp,comedy,96\nTotal Recall,action,113\n"
    assert [block.table is None for block in Reader(io.BytesIO(text)).blocks(tables=True)] == [False]


@pytest.mark.usefixtures("parser")
@pytest.mark.parametrize(
    "keys", [("2026-03-05T10:00:00Z", "2026-03-05T10:15:00Z"), ("web1", "web2"), (1001, 1002)]
)
def test_a_row_with_an_identifying_value_is_no_total(keys: tuple[Any, ...]) -> None:
    phases = {"L1": 400, "L2": 300, "L3": 500, "Total": 1200}
    rows = "".join(f"{key},{phase},{watts}\n" for key in keys for phase, watts in phases.items())
    for foot in ("", ",Total,2400\n", "-,Total,2400\n", "Grand Total,Total,2400\n"):
        read = Read(f"key,phase,watts\n{rows}{foot}", "e.csv")
        assert [event["phase"] for event in read.events] == [*phases] * 2


@pytest.mark.usefixtures("parser")
def test_text_after_the_label_identifies_a_row_and_an_index_does_not() -> None:
    assert len(Read("kind,mb,host\nused,40,a\nfree,70,a\ntotal,110,a\n", "e.csv").events) == 3
    assert len(Read(",item,price\n0,lamp,40\n1,desk,70\n2,Total,110\n", "e.csv").events) == 2


def test_an_index_may_hold_the_label() -> None:
    assert len(Read(",count,price\n0,1,40\n1,2,70\nTotal,3,110\n", "e.csv").events) == 2


@pytest.mark.usefixtures("parser")
@pytest.mark.parametrize(
    ("rows", "kept"),
    [
        ("Shell,500,10/BP,900,20/Total,613,30", "Shell/BP/Total"),
        ("a,1,/b,2,/Total Wine,3,/c,4,", "a/b/Total Wine/c"),
        ("a,10,/b,20,/Dim Sum,30,/c,4,/Total,64,", "a/b/Dim Sum/c"),
        ("a,40,/Total Wine,40,", "a/Total Wine"),
        ("a,10,/b,20,/Total sales,30,/Source: shop,,", "a/b/Source: shop"),
        ("East,10,/East Total,10,/West,5,/West,7,/West Total,12,/Grand Total,22,", "East/West/West"),
        ("Income,,/a,10,/b,20,/Total Income,30,/c,4,", "Income/a/b/c"),
    ],
)
def test_a_row_in_doubt_is_an_event(rows: str, kept: str) -> None:
    read = Read("k,v,w\n" + rows.replace("/", "\n") + "\n", "e.csv")
    assert [event["k"] for event in read.events] == kept.split("/")


@pytest.mark.parametrize("size", [64, 1 << 20])
def test_a_cut_last_rule_is_noticed_in_a_row_of_several_lines(
    size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(source, "SAMPLE_SIZE_BYTES", size)
    monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", size)
    text = "id,expr,team\n" + "a,p > 1,ops\n" * 20 + 'b,"p > 1 AND\nq > 2"'
    with pytest.raises(CallerError, match="2 of 3 fields and no line end"):
        rules(text)
    assert len(rules(f"{text},ops")) == 21
