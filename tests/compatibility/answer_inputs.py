"""Seeded searches, texts and table files, on which `compare_answers` compares two versions.

Nothing here uses the package, so that a change to it cannot change the inputs.
"""

import csv
import json
import tomllib
import zipfile
from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from openpyxl import Workbook

WORDS = tomllib.loads(Path(__file__).with_name("answer_words.toml").read_text(encoding="utf-8"))
UNSPACED = ("thai", "japanese", "chinese")
WITHOUT_STEMMER = ("bengali", "vietnamese", *UNSPACED)
SEARCH_COUNT, TEXT_COUNT, REAL_QUERY_COUNT = 600, 80, 5_000
ARTICLE_COUNT = 40
"""Of each language. Most of the time goes into their distinct words."""

# Each has one feature, so that the reason for a lost match can name it.
_SIMPLE = ["{}", "{} {}", '"{}"', '"{} {}"', "{} -{}", '{} -"{}"', "{} OR {}", "{} (-{})", '("{}" OR {})']
_FULL = ["{:.3}*", '"{:.4}* {}"', '"{} {}"~2', "({} OR {}) W/3 {}", "{} NOT ({} OR {})", "title:{}"]
_NATIVE = ["CONTAINS WORDS", "MATCHES WORDS"]

_COLUMNS: dict[str, list[Any]] = {
    "counts": [12, 150, 7, 300],
    "articles": [88123, 5512, 771234, 417],
    "postcodes": [10115, 80331, 20095, 50667],
    "prices": [150.55, 7.25, 19.99, 1200.5],
    "padded prices": ["150.50", "7.20", "19.00", "1200.50"],
    "commas": ["150,50", "7,25", "1.200,50", "19"],
    "thousands": ["1,500", "12,000.50", "150", "7"],
    "versions": ["3.1", "3.10", "3.2", "4.0"],
    "truths": [True, False, True, False],
    "dates": ["2026-01-31", "2025-12-01", "2026-03-05T09:30:00", "2024-02-29"],
    "words": ["red", "NA", " München ", "5 kg"],
}
_ODD_CELLS = ["", "7.25", "60", "05", "00417", "+4930123456", "-3", "12E3", "n/a", "'007", "tbd"]
_CSV_FORMS = {"commas": (",", "utf-8"), "semicolons": (";", "utf-8-sig"), "tabs": ("\t", "utf-16")}
_WORKBOOK_FORMS = ["stored", "stored and one Text", "strings", "strings and one Text", "all Text"]


class Suite(NamedTuple):
    """Rules and events. With `files`, the events are read from those, and `events` describes their rows."""

    name: str
    rules: list[Any]
    events: list[Any]
    files: tuple[str, ...] = ()


def generated_searches() -> Iterator[Suite]:
    """Yield a suite for each language, and one of ids, contractions and abbreviations."""
    for language, own in WORDS["languages"].items():
        draw = Random(language)
        words = [form for group in f"{own}, {own}, {WORDS['any']}".split(", ") for form in group.split("/")]
        gaps = ["" if language in UNSPACED else " "] * 6 + [" ", ", ", ". ", " - ", "-", "/", "\n", "\u00a0"]
        texts = [
            "".join(word + draw.choice(gaps) for word in draw.choices(words, k=size))
            for size in [3, 12] * TEXT_COUNT
        ]
        events = [{"title": title, "text": text} for title, text in zip(texts[::2], texts[1::2], strict=True)]
        yield Suite(f"generated {language}", _rules(draw, language, partial(draw.sample, words, 3)), events)
    rules = [
        {"dialect": "search", "filter": {"text": shape.format(word), "stemmed": "english", **syntax}}
        for word, shape, syntax in product(
            WORDS["lookalikes"], ["{}", "-{}"], [{"syntax": "simple"}, {"syntax": "full"}]
        )
    ]
    yield Suite("lookalikes", rules, [{"text": word} for word in WORDS["lookalikes"]])


def real_searches(folder: Path) -> Iterator[Suite]:
    """Yield suites of news articles: with published queries, and in each language with their own words."""
    news = json.loads(zipfile.Path(folder / "news.zip", "prose.json").read_bytes())
    draw = Random(0)
    rules = [
        _search(draw, text, "english", draw.random() < 0.5) for text in news["queries"][:REAL_QUERY_COUNT]
    ]
    rules += [_search(draw, text, "english", is_full=True) for text in news["boolean_queries"]]
    yield Suite("real queries", rules, news["documents"][: 2 * ARTICLE_COUNT])
    translations = json.loads(zipfile.Path(folder / "languages.zip", "languages.json").read_bytes())
    for language, translated in translations.items():
        articles = translated[:ARTICLE_COUNT]
        draw, words = Random(language), [word for one in articles for word in one["text"].split()]
        if language in UNSPACED:
            words = [word[at : at + 3] for word in words for at in range(0, len(word), 3)]
        yield Suite(f"real {language}", _rules(draw, language, partial(_neighbours, draw, words)), articles)


def _neighbours(draw: Random, words: list[str]) -> list[str]:
    at = draw.randrange(len(words) - 2)
    return words[at : at + 3]


def _rules(draw: Random, language: str, three_words: Callable[[], list[str]]) -> list[Any]:
    rules: list[Any] = []
    for shape in draw.choices(_SIMPLE + _FULL + _NATIVE, k=SEARCH_COUNT):
        words = three_words()
        if shape in _NATIVE:
            modifiers = [" IGNORE CASE", " IGNORE ACCENTS"]
            modifiers += [] if language in WITHOUT_STEMMER else [f' STEMMED "{language}"']
            chosen = "".join(one for one in modifiers if draw.random() < 0.5)
            rules.append(f"text {shape} {json.dumps(words[0], ensure_ascii=False)}{chosen}")
        else:
            rules.append(_search(draw, shape.format(*words), language, shape in _FULL or draw.random() < 0.4))
    return rules


def _search(draw: Random, text: str, language: str, is_full: bool) -> dict[str, Any]:
    options: dict[str, Any] = {"syntax": "full" if is_full else "simple", "exact_quotes": False}
    if draw.random() < 0.9:
        options["fields"] = ["title", "text"]
    if draw.random() < 0.5 and language not in WITHOUT_STEMMER:
        options["stemmed"] = language
    if draw.random() < 0.2:
        options["ignore_accents"] = False
    return {"dialect": "search", "filter": {"text": text, **options}}


def table_files(folder: Path) -> Iterator[Suite]:
    """Write each kind of column with each odd cell in each form. The rules show a value and its type."""
    texts = sorted({str(cell).strip() for cells in [*_COLUMNS.values(), _ODD_CELLS] for cell in cells})
    numbers = [-3, 1.5, 3.1, 3.2, 4, 5, 7.2, 19, 60, 150.5, 1500, 12000, 12000.5]
    numbers += [cell for cells in _COLUMNS.values() for cell in cells if type(cell) in (int, float)]
    rules = ["EXISTS value", "value > 100"]
    rules += [f"value = {json.dumps(one, ensure_ascii=False)}" for one in [*texts, *numbers, True, False]]
    for ending, forms, write in ("csv", _CSV_FORMS, _write_csv), ("xlsx", _WORKBOOK_FORMS, _write_workbook):
        events: list[str] = []
        files = []
        for form, (kind, cells), odd in product(forms, _COLUMNS.items(), _ODD_CELLS):
            rows = [[f"r{number}", cell] for number, cell in enumerate([*cells, odd], len(events))]
            events += [f"{kind} with `{odd}` as {form}: {cell}" for _, cell in rows]
            files.append(folder / f"{len(files)}.{ending}")
            write(files[-1], [["row", "value"], *rows], form)
        yield Suite(f"tables {ending}", rules, events, tuple(map(str, files)))


def _write_csv(path: Path, rows: list[list[Any]], form: str) -> None:
    separator, encoding = _CSV_FORMS[form]
    with path.open("w", encoding=encoding, newline="") as file:
        csv.writer(file, delimiter=separator).writerows(rows)


def _write_workbook(path: Path, rows: list[list[Any]], form: str) -> None:
    book = Workbook()
    for line, row in enumerate(rows, 1):
        book.active.append(row if form.startswith("stored") else list(map(str, row)))
        if form == "all Text" or (form.endswith("one Text") and line == len(rows)):
            book.active.cell(line, 2).number_format = "@"
    book.save(path)
