"""The truth table of `docs/semantics.md` is what the naive matcher and the engine answer."""

import json
from itertools import takewhile
from pathlib import Path

from pubsub_cluster import Engine
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text

PAGE = Path(__file__).parents[2] / "docs" / "semantics.md"


def test_truth_table_agrees_with_the_matchers() -> None:
    lines = [line for line in PAGE.read_text().splitlines() if line.startswith("|")]
    start = next(i for i, line in enumerate(lines) if line.startswith("| expression |"))
    header = [cell.strip() for cell in lines[start].strip("|").split("|")]
    columns = [[None, []] if "missing" in name else [json.loads(name.split("=")[1])] for name in header[1:]]
    rows = list(takewhile(lambda line: line.startswith("| `"), lines[start + 2 :]))
    assert len(rows) >= 7
    for line in rows:
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        text = cells[0].strip("`")
        naive, engine = NaiveMatcher(), Engine(rows_max=64)
        naive.subscribe("s", parse_text(text))
        engine.subscribe(text, id="s")
        for values, expected in zip(columns, cells[1:], strict=True):
            for value in values:
                found = naive.match({"a": value})
                assert bool(found) == (expected == "true"), f"{text} with {value!r}"
                assert engine.publish([{"a": value}], ids=True).ids_of(0) == found
        assert bool(naive.match({})) == (cells[1] == "true")
