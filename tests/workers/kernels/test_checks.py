"""The check evaluator and the word search against the naive matcher."""

import math
from random import Random

import pytest

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.language.expression import ELEMENT
from pubsub_cluster.language.geometry import EARTH_RADIUS_M
from pubsub_cluster.protocol.batch import payload_from_columns, payload_from_dicts
from pubsub_cluster.workers.checks import checker
from tests.support import computed
from tests.support.check_matchers import Matchers
from tests.support.scale import scaled

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(4))
def test_checks_agree_with_the_naive_matcher_on_random_documents(seed):
    random = Random(seed)
    matchers = Matchers([computed.expression(random) for _ in range(200)], 1 if seed == 3 else 64)
    events = [computed.event(random, is_odd=number % 2) for number in range(50)]
    assert matchers.compare(events) > 1_000
    matchers.compare(events, payload_from_dicts(events), generation=0)


def test_checks_agree_with_the_naive_matcher_on_random_columns():
    random = Random(0)
    pools = {
        "a": [0.5, 1.0],
        "a.b": [1, 2],
        "a.c": computed.TEXTS,
        "b": [0, 2],
        "c.a.b": [True],
        "c.b": ["x", "2"],
    }
    columns = {name: random.choices([*pool, None], k=30) for name, pool in pools.items()}
    events = [{name: each[at] for name, each in columns.items() if each[at] is not None} for at in range(30)]
    payload = payload_from_columns(columns)
    assert payload.header["format"] == "columns"
    assert Matchers([computed.expression(random) for _ in range(300)]).compare(events, payload) > 1_000


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_equalities_on_long_arrays_agree_with_the_naive_matcher(seed):
    r = Random(seed)
    values = [*range(-2, 6), 1.0, 0.5, 1e30, True, False, "", "x", "X", "a long text 1", "a long text 2"]

    def element(depth=0):
        if depth == 2 or r.random() < (0.7 if depth else 0.2):
            return r.choice([*values, None])
        if r.random() < 0.25:
            return [element(depth + r.randrange(2)) for _ in range(r.randrange(3))]
        return {name: element(depth + 1) for name in r.sample("abc", r.randint(1, 3))}

    def test():
        return r.choice(["a", "b", "a.b", ELEMENT]) + r.choice([f" = {r.choice(values)!r}"] * 3 + [" > 1"])

    def quantified():
        rest = r.choice(
            [test(), f"NOT {test()}", f"ANY c ({test()})", "c MATCHES 'x|1'", "b = 'x' IGNORE CASE"]
        )
        condition = r.choice([" AND ", " AND ", " OR "]).join(r.sample([test(), rest], 2))
        path = r.choice(["a", "a", "b", "a.a", "a[1]"])
        return f"{r.choice(['ANY', 'ANY', 'NOT ANY', 'ALL'])} {path} ({condition})"

    matchers = Matchers([" AND ".join(quantified() for _ in range(r.randint(1, 2))) for _ in range(120)])
    events = [{name: [element() for _ in range(r.choice([3, 50]))] for name in "ab"} for _ in range(8)]
    assert matchers.compare(events) > 100


@pytest.mark.parametrize("clauses_max", [1, 64])
def test_alternatives_for_null_and_missing_agree_with_the_naive_matcher(clauses_max):
    r = Random(clauses_max)

    def field(name):
        absent = r.choice([f"{name} IS NULL", f"{name} NOT EXISTS", f"NOT {name} IS PRESENT"])
        other = r.choice([f"{name}[1] IS NULL", f"{name} IS JSON NULL", f"ANY {name} (b IS NULL)", "c > 0"])
        given = f"{name} {r.choice('==>')} {r.randrange(3)}"
        return r.choice(
            [f"({given} OR {absent})"] * 5 + [f"({absent} OR {other})", absent, f"NOT {absent}", other]
        )

    rules = [" AND ".join(map(field, r.sample(["a", "a.b", "b"], r.randint(1, 3)))) for _ in range(600)]
    matchers = Matchers([r.choice(["", "k = 1 AND "]) + rule for rule in rules], clauses_max)
    values = [0, 1, 2, "x", None, [], [None], [None, 1], [0, 2], {}, {"b": 1}, [{"b": None}, {"b": 2}]]
    events = [
        {"k": 1} | {name: r.choice(values) for name in r.sample("abc", r.randrange(4))} for _ in range(30)
    ]
    assert matchers.compare(events) == matchers.compare(events, generation=0) > 1_000


@pytest.mark.parametrize("seed", range(scaled(12, at_least=3)))
def test_word_boundaries_and_shared_literals_agree_with_the_naive_matcher(seed):
    r, pieces = Random(seed), ["ask", "s", "k", "Art", "1", "_", " ", " ", "-", "é"]

    def pattern():
        first, second = ("".join(r.choices(pieces, k=r.randint(1, 2))) for _ in range(2))
        if seed % 3 == 0:  # every needle begins at a boundary
            return rf"\b{first}" + r.choice(["", r"\b"])
        joints = ["", r"\b", r"\b", r"\b", r"\B", r"(\b|1)", r"(?:\b)?", r"\b.*\b", ".*", r"(^|\b)", r"\b$"]
        branches = r.choice([[[first]], [[first, second]], [[first, second], [second, first]]])
        return "|".join("".join(one + r.choice(joints) for one in ["", *branch]) for branch in branches)

    rules = [f'a MATCHES r"{pattern()}"' for _ in range(r.choice([4, 40]))]
    rules += [
        f'a {test} "{r.choice(pieces)}{r.choice(pieces)}"'
        for test in ("PREFIX", "CONTAINS", "SUFFIX")
        if seed % 3
    ]
    matchers = Matchers([rule + r.choice(["", " IGNORE CASE"]) for rule in rules])
    pieces += "\u017f", "\u212a", "a\u017fk", "ART", "zzzzzzz", "......."
    assert matchers.compare([{"a": "".join(r.choices(pieces, k=r.randrange(8)))} for _ in range(150)])


def test_arithmetic_agrees_with_the_naive_matcher_on_edge_values():
    numbers = computed.NUMBERS + computed.EXTREMES
    tests = ("> 0", "= a", "< b", "= 1", "<= 9007199254740993")
    matchers = Matchers([f"a {sign} b {test}" for sign in "+-*/%" for test in tests])
    assert matchers.compare([{"a": a, "b": b} for a in numbers for b in numbers]) > 1_000


def test_casts_agree_with_the_naive_matcher():
    matchers = Matchers([f"NUMBER(a) {test}" for test in ("= 2", "> 2", "< 2", "* 2 = 5")])
    assert matchers.compare([{"a": text} for text in computed.TEXTS + computed.ODD_TEXTS]) == 9


def test_word_search_agrees_with_the_naive_matcher():
    random = Random(0)

    def text(size):
        return "".join(random.choices("aAé\u0301É1 -—+京😀\ufe0f\U000e0100", k=size))

    phrases = [f"'{text(1)}{random.choice('aé京😀')}'{case}" for case in ("", " IGNORE CASE") * 15]
    forms = ("t CONTAINS WORDS {}", "ALL t (@ CONTAINS WORDS {})")
    matchers = Matchers([form.format(phrase) for phrase in phrases for form in forms])
    assert matchers.compare([{"t": text(random.randrange(12))} for _ in range(60)]) > 100


def destination(latitude, longitude, meters, bearing):
    """The point at a distance, by rotating vectors: independent of the haversine formula."""
    lat, angle = math.radians(latitude), meters / EARTH_RADIUS_M
    north, y = math.sin(angle) * math.cos(bearing), math.sin(angle) * math.sin(bearing)
    x = math.cos(angle) * math.cos(lat) - north * math.sin(lat)
    z = math.cos(angle) * math.sin(lat) + north * math.cos(lat)
    east = (longitude + math.degrees(math.atan2(y, x)) + 180) % 360 - 180
    return {"lat": math.degrees(math.atan2(z, math.hypot(x, y))), "lon": east}


@pytest.mark.parametrize(
    "centre", [(52.5, 13.4), (90, 0), (-89.99, 7), (88, -179.9), (0, 180), (-17, 179.99)]
)
@pytest.mark.parametrize("meters", [5, 5_000, 120_000, 9_000_000, 19_000_000])
def test_distance_separates_points_on_either_side_of_a_circle(centre, meters):
    matchers = Matchers([f"POINT(lat, lon) WITHIN {meters} m OF {centre}"])
    for factor in (0.999, 0.99999, 1.00001, 1.001):
        events = [destination(*centre, meters * factor, step * math.pi / 12) for step in range(24)]
        assert matchers.compare(events) == (24 if factor < 1 else 0)


def test_only_points_on_a_slanted_edge_are_left_to_exact_arithmetic():
    rings = [[[[0, 0], [4, 0], [4, 4], [0, 4]], [[1, 1], [3, 1], [3, 3], [1, 3]]], [[[5, 0], [7, 0], [5, 2]]]]
    matchers = Matchers([f"""POINT(y, x) INSIDE '{{"type": "MultiPolygon", "coordinates": {rings}}}'"""])
    events = [{"x": x, "y": y} for x in range(-1, 9) for y in range(-1, 6) if (x, y) != (6, 1)]
    assert matchers.compare(events) == 24 + 5 and matchers.checker.undecided_count == 0
    assert matchers.compare([{"x": 6, "y": math.nextafter(1, to)} for to in (0, 1, 2)]) == 2
    assert matchers.checker.undecided_count > 0


def test_ordinary_checks_are_decided_by_the_kernel_alone():
    texts = [
        "ANY items (sku SUFFIX 'X' IGNORE CASE AND qty * NUMBER(price) > 5 AND tag IN ('a', 'b'))",
        "ALL items (sku CONTAINS WORDS 'x') AND items[0].qty = 2",
        "gone IS JSON NULL AND place IS OBJECT AND place WITHIN 1 km OF (2, 1)",
    ]
    item = {"sku": "a x", "qty": 2, "price": "2.75", "tag": "b", "k8s.io/name": 1}
    matchers = Matchers(texts)
    assert matchers.compare([{"items": [item], "gone": None, "place": {"coordinates": [1, 2]}}]) == 3
    assert matchers.checker.undecided_count == 0


def test_the_step_limit_is_per_check_and_names_the_subscription(monkeypatch):
    monkeypatch.setattr(checker, "STEPS_MAX", 100)
    monkeypatch.setattr(checker, "SLICE_STEPS", 20)
    matchers = Matchers(["ALL a (@ > 0)"])
    assert matchers.compare([{"a": [1] * (at % 9) + [at % 2]} for at in range(100)]) == 50
    with pytest.raises(LimitError, match="ALL a"):
        matchers.compare([{"a": [1] * 100}])
