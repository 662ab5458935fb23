"""Decimal arithmetic: the kernels agree with the naive matcher, also where a term equals its threshold."""

import json
import random
from fractions import Fraction

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster, Engine, SharedIndex, attr
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language.event_tree import tree_of
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.computed import term_values
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.values import as_doubles
from tests.support.clusters import wait_until_indexed
from tests.support.scale import scaled

TERMS = [
    "a - b",
    "(a - b) / a",
    "a * b",
    "a / b * c",
    "a % b",
    "a + b + c",
    "a * b * c * 1.19",
    "(a - b) / (b - c)",
]
EXTREMES = [0, 5e-324, 1e-300, 1e300, 1.7e308, 2**53 + 1, 2**63 - 1, 1e18, 1e30, 0.1 + 0.2, 999999999999999.9]
KINDS = {
    "cents": lambda draw: draw.randrange(-200, 2_000) / 100,
    "readings": lambda draw: round(draw.uniform(-50, 50), draw.randrange(14)),
    "doubles": lambda draw: draw.choice([draw.random(), draw.random() * 1e6, 1 / 3, 2 / 3, 1]),
    "extremes": lambda draw: draw.choice(EXTREMES) * draw.choice([1, 1, -1]),
}


def workload(seed, kind, event_count=40):
    """Return rules, events and their matches. Each threshold is a value of its term, or the next double."""
    draw, naive, rules = random.Random(seed), NaiveMatcher(), {}
    events = [{name: KINDS[kind](draw) for name in "abc"} for _ in range(event_count)]
    for term in TERMS:
        parsed = parse_text(f"{term} > 0").left
        for event in events:
            for value in term_values(parsed, tree_of(flatten_event(event)), None):
                bound = (
                    value if draw.random() < 0.7 else float(np.nextafter(float(value), draw.choice([-1, 1])))
                )
                rules[str(len(rules))] = (
                    f"{term} {draw.choice(['=', '=', '!=', '<', '<=', '>', '>='])} {bound!r}"
                )
        rules[str(len(rules))] = f"{term} = {term}"
    for id, rule in rules.items():
        naive.subscribe(id, parse_text(rule))
    items = [{"id": id, "expr": rule} for id, rule in rules.items()]
    return items, events, [sorted(naive.match(event)) for event in events]


def ids_of(matches):
    return [sorted(matches.ids_of(at)) for at in range(matches.event_count)]


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(scaled(10, at_least=1)))
def test_an_engine_agrees_with_the_naive_matcher(seed, kind):
    items, events, expected = workload(seed, kind)
    engine = Engine()
    engine.subscribe_many(items)
    for _ in range(2):  # the second time, the terms are indexed
        assert ids_of(engine.publish(events, ids=True)) == expected
        assert ids_of(engine.publish([json.dumps(one).encode() for one in events], ids=True)) == expected
        if kind != "extremes":  # a column of doubles would round its integers
            assert ids_of(engine.publish(pd.DataFrame(events), ids=True)) == expected
        assert [sorted(engine.match(event)) for event in events[:5]] == expected[:5]
        engine.rebuild()


@pytest.mark.cluster
@pytest.mark.filterwarnings("ignore")
def test_a_cluster_and_its_shared_index_agree_with_the_naive_matcher():
    items, events, expected = workload(1, "readings")
    with Cluster(pin=False) as cluster, cluster.client() as client:
        client.subscribe_many(items)
        assert ids_of(client.publish(events, ids=True)) == expected
        client.tune_now()
        wait_until_indexed(client, len(items), "the index")
        assert ids_of(client.publish(events, ids=True)) == expected
        with SharedIndex(cluster.data_dir) as index:
            assert [sorted(index.match(event)) for event in events] == expected


def test_the_naive_matcher_rounds_the_exact_result_once():
    draw = random.Random(0)
    for _ in range(300):
        texts = {name: f"{draw.randrange(1, 10**6)}e-{draw.randrange(5)}" for name in "abc"}
        event = tree_of(flatten_event({name: float(text) for name, text in texts.items()}))
        a, b, c = map(Fraction, texts.values())
        for term, exact in ("(a - b) / a", (a - b) / a), ("a * b + c", a * b + c), ("a % b", a % b):
            assert term_values(parse_text(f"{term} > 0").left, event, None) == [float(exact)]


def test_every_cut_of_a_fifth_is_found():
    engine = Engine()
    engine.subscribe((attr("old") - attr("price")) / attr("old") >= 0.2)
    for discount, count in (80, 1_000), (81, 0):
        events = [{"old": old, "price": old * discount / 100} for old in range(1, 1_001)]
        assert sum(map(len, ids_of(engine.publish(events, ids=True)))) == count


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("dialect", ["sql", "servicebus"])
@pytest.mark.parametrize(
    ("rule", "x"),
    [
        ("x = 0.1 + 0.2", 0.3),
        ("x * (1 / 3.0) = 0.1", 0.3),
        ("x = 1 / 3.0 * 3", 1),
        ("x > 10 / 3.0", [1, 4]),
        ("x IN (1 / 3.0, 2)", 1 / 3),
        ("x BETWEEN 1 / 3.0 AND 2 / 3.0", 2 / 3),
    ],
)
def test_constants_of_a_selector_are_rounded_once(dialect, rule, x):
    engine = Engine()
    engine.subscribe(rule, dialect=dialect, id="it")
    assert engine.match({"x": x}) == ["it"] and not engine.match({"x": 0.31})


def test_a_narrow_float_becomes_its_shortest_decimal():
    draw = np.random.default_rng(0)
    samples = [
        draw.integers(0, 2**32, 20_000, np.uint32).view(np.float32),
        (draw.random(20_000) * 10.0 ** draw.integers(-5, 8, 20_000)).astype(np.float32),
        (np.arange(-2_000, 2_000) / 10).astype(np.float32).reshape(2, -1).T,
        np.float32(2) ** np.arange(-20, 25, dtype=np.float32),
        np.arange(0, 2**16, 7, dtype=np.uint16).view(np.float16),
    ]
    for values in samples:
        values = np.where(np.isnan(values), np.inf, values).astype(values.dtype)
        assert (as_doubles(values) == values.astype(str).astype(np.float64)).all()


RATINGS = np.array([4.7, 4.6], np.float32)
FLOATS = pa.array([4.7, None], pa.float32())


@pytest.mark.parametrize(
    "batch",
    [
        {"rating": RATINGS},
        {"rating": RATINGS.astype(np.float16)},
        {"rating": np.ma.masked_array(RATINGS, [False, True])},
        [{"rating": one} for one in RATINGS],
        [{"rating": RATINGS[:1]}, {}],
        pd.DataFrame({"rating": RATINGS}),
        pd.DataFrame({"rating": pd.array([4.7, None], "Float32")}),
        pd.DataFrame({"rating": pd.arrays.SparseArray(RATINGS)}),
        pl.DataFrame({"rating": RATINGS}),
        pa.table({"rating": FLOATS}),
        pa.table({"rating": pa.array([[4.7], []], pa.list_(pa.float32()))}),
        pa.table({"rating": pa.array([[4.7]] + [[]] * 2_000, pa.list_(pa.float32()))}),
    ],
)
def test_a_32_bit_float_equals_its_constant(batch):
    engine = Engine()
    engine.subscribe("rating = 4.7", id="typed")
    engine.subscribe(attr("rating") == RATINGS[0], id="built")
    assert ids_of(engine.publish(batch, ids=True))[:2] == [["built", "typed"], []]


def test_a_parquet_file_keeps_its_32_bit_floats(tmp_path):
    pq.write_table(pa.table({"rating": FLOATS}), tmp_path / "events.parquet")
    (tmp_path / "rules.txt").write_text("rating >= 4.7\n")
    arguments = ["match", "--rules", str(tmp_path / "rules.txt"), str(tmp_path / "events.parquet"), "--json"]
    done = CliRunner().invoke(cli, arguments)
    assert done.exit_code == 0 and len(done.stdout.splitlines()) == 1, done.output
