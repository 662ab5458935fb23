"""Without options, a search does what a search box should."""

import pytest

from pubsub_cluster import Engine, highlight, search
from pubsub_cluster.language.compiler.from_template import SIGHTINGS
from pubsub_cluster.language.reference.naive import compile_expression

CASES = [
    ("python NOT senior", ["Junior python developer"], ["Senior python developer, not remote"]),
    ("python AND django", ["Python, Django"], ["Python and Flask"]),
    ("python -(senior OR lead)", ["Python"], ["Lead python developer"]),
    ("pharma*", ["Pharmaceutical sales"], ["Farm"]),
    ("wifi", ["Wi-Fi router", "www.wi-fi.de", "Fast.Wi-Fi"], ["wi fi"]),
    ('"Marketing" "NATO"', ["Nato marketing"], ["NATO market"]),
    ('python -"senior"', ["Python. Seniority level: entry"], ["Senior Python"]),
    (
        ".NET",
        ["C#/.NET", "ASP.NET Core", ".net 8"],
        ["2000 net per month", "You mend nets", "Good pay. Net 9"],
    ),
    ("pay -.NET", ["net pay"], ["pay for .NET"]),
    ('"senior .NET developer"', ["Senior .NET developer"], ["senior net developer"]),
    ("(.NET OR java) W/1 lead", ["lead for .NET", "java lead"], ["net lead"]),
    ("so...nice", ["so nice"], ["nice"]),
    ("nodejs", ["Node.js", "NodeJS", "Node.js-Entwickler"], ["node. Js", "node"]),
    ("node.js", ["NodeJS", "Node.js", "node js"], ["node"]),
    ("node", ["Node.js"], ["NodeJS"]),
    ("aspnet", ["ASP.NET"], ["asp"]),
    ("us", ["us"], ["U.S."]),
]


@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize("fields", [None, ["title", "text"]])
@pytest.mark.parametrize(("typed", "found", "missed"), CASES)
def test_what_a_plain_search_finds(typed, found, missed, fields, stemmed):
    rule, engine = search(typed, fields, stemmed), Engine()
    for _ in range(SIGHTINGS + 1):
        engine.subscribe(rule)
    holds = compile_expression(rule.expression)
    assert [text for text in found + missed if holds({"text": [text]})] == found
    assert [text for text in found + missed if highlight(rule, {"text": text})] == found
    for _ in ("without an index", "with one"):
        counts = [len(engine.match({"text": text})) for text in found + missed]
        assert counts == [SIGHTINGS + 1] * len(found) + [0] * len(missed)
        engine.rebuild()


@pytest.mark.parametrize("given", ["python NOT senior", {"text": "python NOT senior"}])
def test_a_filter_has_the_full_syntax(given):
    engine = Engine()
    engine.subscribe(given, dialect="search")
    assert engine.match({"title": "Junior python"}) and not engine.match(
        {"title": "Senior python, not remote"}
    )
