"""Random rules of the kinds that sites load in bulk, with the edges of each fast path among them."""

import json
from functools import reduce
from operator import and_, or_
from random import Random

import msgspec

from pubsub_cluster import attr, point, search
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.language.syntax.python_form import Condition, to_json
from pubsub_cluster.language.syntax.text_form import format_text

DECLARED = (
    Attribute("a", DomainKind.FLOAT, unique=True),
    Attribute("lat", DomainKind.INTEGER, unique=True),
    Attribute("lon", DomainKind.FLOAT),
    Attribute("title", DomainKind.STRING),
    Attribute("text", DomainKind.STRING),
)
SETTINGS = [
    (EMPTY_SCHEMA, DEFAULT_LIMITS),
    (Schema(DECLARED), DEFAULT_LIMITS),
    (Schema(DECLARED, closed=True), DEFAULT_LIMITS),
    (EMPTY_SCHEMA, Limits(clauses_max=2)),
    (EMPTY_SCHEMA, Limits(string_size_bytes_max=4, name_size_bytes_max=5)),
    (EMPTY_SCHEMA, Limits(nodes_per_subscription_max=400, nesting_depth_max=2)),
]
WORDS = ["red", "bike", "Road", "kids", "x", "13", "a4", "oak", "desk", "lamp", "Sofa", "new"]
SYNTAX = [
    "-red",
    "-old",
    "OR",
    "OR",
    "OR",
    '"oak desk"',
    '"big"',
    "bi*",
    '-"big bed"',
    "(",
    ")",
    "AND",
    "NOT",
]
ODD_WORDS = ["or", "Or", "and", "Not", "-or", "-6", "-Red", "US", "U.S.", '"ML x"', "adj3", "é", "&", "", '"']
ODD_WORDS += ["title:red", "text:red", "NEAR", "near", "to", "a,b", "},{", "*", "-", "title", "-bi*", "red\n"]
NUMBERS = [0, 1, 1.0, 2.5, -3, 40, 1e-7, 1e15]
TEXTS = ["x", "y", "live", "10", "é", "now", "", "a AND b", "},{", "[{", "it's", "C:\temp", "$5", "null"]
ODD_VALUES = [True, 2**53 + 1, 2**63 - 1, 1e300, -0.0, float("inf")]


def _search(rng: Random) -> Condition:
    kinds = rng.choices([WORDS, SYNTAX, ODD_WORDS], [8, 4, 1], k=rng.choice([1, 1, 2, 2, 3, 3, 5]))
    return search(
        " ".join(map(rng.choice, kinds)),
        rng.choice([["title", "text"]] * 4 + [["title"], ["text", "$.t", "text"], None]),
        rng.choice(["english", None]),
        syntax=rng.choice(["full", "simple"]),
        exact_quotes=rng.random() < 0.5,
    )


def _phrase(rng: Random) -> Condition:
    phrase = rng.choice([*WORDS[:4], "oak desk", "é", "it's", "_"])
    test = rng.choice(["contains_words", "matches_words"])
    names = rng.choice([["title", "text"], ["title"], ["text", "text"]])
    return reduce(or_, [getattr(attr(name), test)(phrase, stemmed="english") for name in names])


def _circle(rng: Random) -> Condition:
    return point(*rng.choice([("lat", "lon")] * 6 + [("a", "a"), ("a", "b:")])).within(
        meters=rng.choice([0, 500, 2500.5, 200_000, 5e7]),
        lat=rng.choice([48, 48.125, -33.9, 90, 0.0]),
        lon=rng.choice([11, 11.5, -70.6, -0.0, 179.999]),
    )


def _atom(rng: Random) -> Condition:
    name = attr(rng.choice(["a", "a", "b", "c", "d", "lat", "title", "é", "$.p"]))
    values = rng.choice([NUMBERS, NUMBERS, TEXTS])
    value = rng.choice(values)
    makers = [
        lambda: name == value,
        lambda: name == rng.choice(values + ODD_VALUES),
        lambda: name != value,
        lambda: rng.choice([name < value, name <= value]),
        lambda: rng.choice([name > value, name >= value]),
        lambda: name.is_in(rng.sample(values, rng.randrange(4))),
        lambda: name.not_in([value]),
        lambda: name.between(value, rng.choice(values)),
        lambda: rng.choice([name.exists(), name.not_exists(), name == attr("b"), name.like("x%")]),
        lambda: rng.choice([name.prefix("x"), name.matches("[0-9]+"), name.is_null(), name + 1 > 2]),
    ]
    return rng.choice(makers)()


def built_rule(rng: Random, depth: int = 2) -> Condition:
    """Return a rule that is mostly an AND of a few conditions."""
    operands = []
    for _ in range(rng.randint(1, 2 + depth)):
        if depth and rng.random() < 0.2:
            operand = built_rule(rng, depth - 1)
        else:
            operand = rng.choices([_atom, _search, _phrase, _circle], [8, 2 * depth, 2, depth])[0](rng)
        operands.append(~operand if rng.random() < 0.1 else operand)
    return reduce(and_ if rng.random() < 0.4 * depth else or_, operands)


def spellings(rule: Condition, rng: Random) -> list[bytes]:
    """Return a rule as compact JSON, as other JSON, as text, and with a character changed."""
    obj, text = to_json(rule), format_text(rule.expression)
    spaced = json.dumps(obj, indent=rng.choice([None, None, 1]), sort_keys=rng.random() < 0.3)
    found = [msgspec.json.encode(obj), spaced.encode(), msgspec.json.encode(text)]
    data = rng.choice(found)
    at = rng.randrange(len(data))
    other = rng.choice([b"", b" ", b"9", b"9" * 20, b"-", b"(", b"}", b"'", b"e999", b"\xff"])
    return [*found, data[:at] + other + data[at + rng.randrange(2) :]]
