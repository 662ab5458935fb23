"""The full syntax of searches against Lucene's classic query parser, with AND as its default operator."""

import re
import subprocess
from pathlib import Path
from random import Random

import pytest

from pubsub_cluster import Engine, search
from tests.external.downloads import jars
from tests.support.full_searches import FIELDS, WORDS, random_article, random_query

pytestmark = [
    pytest.mark.external,
    pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning"),
]

GUIDE = Path(__file__).parents[2] / "docs/guides/rules.md"


def lucene_answers(texts, articles):
    class_path = ":".join(
        f"{jars(f'org.apache.lucene:lucene-{one}:9.11.1')}/*" for one in ("queryparser", "memory")
    )
    documents = "\t".join(article[name] for article in articles for name in FIELDS)
    command = ["java", "-cp", class_path, Path(__file__).parent / "references/Queries.java"]
    lines = "".join(f"{text}\t{documents}\n" for text in texts)
    done = subprocess.run(command, input=lines, capture_output=True, encoding="utf-8", timeout=600)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def our_answers(texts, articles):
    engine = Engine()
    ids = [engine.subscribe(search(text, FIELDS, ignore_accents=False, syntax="full")).id for text in texts]
    engine.rebuild()
    matches = engine.publish(articles, ids=True, strict=True)
    matched = [set(matches.ids_of(at)) for at in range(len(articles))]
    return ["".join(str(int(id in each)) for each in matched) for id in ids]


def test_generated_queries_agree():
    draw = Random(1)
    texts, for_lucene = zip(*(random_query(draw) for _ in range(2_000)), strict=True)
    articles = [random_article(draw) for _ in range(100)]
    ours, theirs = our_answers(texts, articles), lucene_answers(for_lucene, articles)
    assert 0.15 < "".join(ours).count("1") / 200_000 < 0.85
    assert [text for text, *both in zip(texts, ours, theirs, strict=True) if both[0] != both[1]] == []


def test_nearness_finds_all_that_lucene_finds():
    draw = Random(2)
    texts = [
        f'"{" ".join(draw.choices(WORDS, k=draw.randint(2, 4)))}"~{draw.randrange(7)}' for _ in range(500)
    ]
    articles = [random_article(draw) for _ in range(100)]
    pairs = set(
        zip("".join(our_answers(texts, articles)), "".join(lucene_answers(texts, articles)), strict=True)
    )
    assert pairs == {("0", "0"), ("1", "1"), ("1", "0")}


def test_documented_differences():
    rows = re.findall(r"(?m)^\| `(.+?)` \| (.+?) \| (here|in Lucene) \|", GUIDE.read_text())
    texts = [typed.replace(r"\|", "|") for typed, _, _ in rows]
    articles = [{"title": "", "text": text} for _, text, _ in rows]
    answers = {"here": our_answers(texts, articles), "in Lucene": lucene_answers(texts, articles)}
    assert len(rows) > 10
    for at, (typed, _, finder) in enumerate(rows):
        assert [name for name, found in answers.items() if found[at][at : at + 1] == "1"] == [finder], typed
