"""The inputs, a job board's listings and alerts, with the plain Python and SQLite that serve as baselines."""

import itertools
import math
import sqlite3
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import orjson

from pubsub_cluster import attr, point, search

Fields = dict[str, Any]
SYLLABLES = [a + b for a in "bdfgklmnprstvz" for b in ("a", "e", "i", "o", "u", "an", "or")]
CITIES = [f"{a}{b}ton".title() for a in SYLLABLES[:40] for b in SYLLABLES[50:60]]
TRADES = [f"{a}{b}ery" for a in SYLLABLES[10:18] for b in SYLLABLES[70:75]]
WORDS = ["".join(one) + "k" for one in itertools.islice(itertools.product(SYLLABLES, repeat=3), 0, None, 31)]
ZIPF = list(itertools.accumulate(1 / (rank + 20) for rank in range(len(WORDS))))
TEXTS = ["title", "body"]


class Rule(NamedTuple):
    """What a user asks for. Each of `FORMS` writes some of it."""

    id: str
    owner: str
    city: str
    trades: list[str]
    pay: int
    words: list[str]
    lat: float
    lon: float

    def text(self) -> str:
        """Return the text form, which is also SQL."""
        trades = ", ".join(map(repr, self.trades))
        return f"city = '{self.city}' AND trade IN ({trades}) AND pay >= {self.pay}"

    def function(self) -> Callable[[Fields], bool]:
        """Return `text` as a Python function."""
        city, trades, pay = self.city, frozenset(self.trades), self.pay
        return lambda event: event["city"] == city and event["trade"] in trades and event["pay"] >= pay

    def regex(self) -> str:
        """Return a pattern for one word that another follows closely."""
        return r"\b{}s?\s+(?:\w+\s+){{0,2}}(?:{}|{})\b".format(*self.words)

    def ring(self) -> list[list[float]]:
        """Return a drawn area of 12 corners."""
        steps = [(0.05 * math.cos(n / 2) * (1 + n % 3 / 4), 0.04 * math.sin(n / 2)) for n in (*range(12), 0)]
        return [[round(self.lon + east, 5), round(self.lat + north, 5)] for east, north in steps]


def _words(rng: Random, count: int) -> list[str]:
    return rng.choices(WORDS, cum_weights=ZIPF, k=count)


def _place(rng: Random) -> Fields:
    return {"lat": round(rng.uniform(47, 55), 4), "lon": round(rng.uniform(6, 15), 4)}


def draw_events(seed: int, count: int) -> list[Fields]:
    """Return listings."""
    rng = Random(f"events {seed}")
    return [
        {"id": n, "title": " ".join(_words(rng, 4)), "body": " ".join(_words(rng, 14))}
        | {"city": rng.choice(CITIES), "trade": rng.choice(TRADES), "pay": rng.randrange(20_000, 120_000)}
        | {"hours": rng.randrange(80, 420) / 10, "remote": rng.random() < 0.3, **_place(rng)}
        for n in range(count)
    ]


def draw_rules(seed: int, count: int) -> list[Rule]:
    """Return alerts, five for each owner."""
    rng = Random(f"rules {seed}")
    return [
        Rule(f"alert-{n}", f"user-{n // 5}", rng.choice(CITIES), rng.sample(TRADES, rng.randint(1, 3)),
             rng.randrange(40, 220) * 500, _words(rng, 3), **_place(rng))
        for n in range(count)
    ]  # fmt: skip


def _json(rule: Rule) -> Fields:
    tests = ("city", "=", rule.city), ("trade", "in", rule.trades), ("pay", ">=", rule.pay)
    return {"and": [{"attr": name, "op": op, "value": value} for name, op, value in tests]}


def _pattern(rule: Rule) -> Fields:
    return {"city": [rule.city], "trade": rule.trades, "pay": [{"numeric": [">=", rule.pay]}]}


city, pay, place = attr("city"), attr("pay"), point("lat", "lon")
DIALECTS: dict[str, Callable[[Rule], object]] = {"eventbridge": _pattern, "sns": _pattern, "sql": Rule.text}
EQUAL_FORMS = DIALECTS | {
    "text": Rule.text,
    "json": _json,
    "builder": lambda r: (city == r.city) & attr("trade").is_in(r.trades) & (pay >= r.pay),
}
"""These mean what `Rule.function` does."""
FORMS = EQUAL_FORMS | {
    "search": lambda r: search("{} {} -{}".format(*r.words), TEXTS, "english") & (pay >= r.pay),
    "search with OR": lambda r: (
        search('"{} {}" OR {}*'.format(*r.words), TEXTS, "english", syntax="full") & (city == r.city)
    ),
    "circle": lambda r: place.within(meters=9_000, lat=r.lat, lon=r.lon) & (pay >= r.pay),
    "regex": lambda r: attr("body").matches(r.regex()),
    "polygon": lambda r: place.inside({"type": "Polygon", "coordinates": [r.ring()]}) & (pay >= r.pay),
}


def items(rules: Iterable[Rule], form: str = "text") -> Iterator[Fields]:
    """Yield the items of `subscribe_many`."""
    write, dialect = FORMS[form], {"dialect": form} if form in DIALECTS else {}
    return ({"id": one.id, "owner": one.owner, "expr": write(one), **dialect} for one in rules)


def expected(rules: Iterable[Rule], events: Iterable[Fields]) -> list[str]:
    """Return the ids that the events match, one event after the other."""
    by_city: dict[str, list[tuple[str, Callable[[Fields], bool]]]] = {city: [] for city in CITIES}
    for rule in rules:
        by_city[rule.city].append((rule.id, rule.function()))
    return [name for event in events for name, holds in by_city[event["city"]] if holds(event)]


def write_lines(path: str, records: Iterable[Fields]) -> str:
    """Write a file of JSON lines; return its path."""
    Path(path).write_bytes(b"".join(orjson.dumps(one) + b"\n" for one in records))
    return path


def database(rules: Iterable[Rule] = ()) -> sqlite3.Connection:
    """Return the rules in a durable and indexed table, beside an empty queue."""
    db = sqlite3.connect(Path(tempfile.mkdtemp(dir="."), "rules.db"))
    db.executescript(
        "PRAGMA journal_mode=WAL; CREATE TABLE rules (id TEXT PRIMARY KEY, owner, city, expr);"
        "CREATE INDEX o ON rules (owner); CREATE INDEX c ON rules (city);"
        "CREATE TABLE queue (n INTEGER PRIMARY KEY, owner, event)"
    )
    with db:
        db.executemany("INSERT INTO rules VALUES (?, ?, ?, ?)", ((*one[:3], one.text()) for one in rules))
    return db


def committed(db: sqlite3.Connection, statement: str, *arguments: object) -> list[Any]:
    """Run one statement in its own transaction."""
    with db:
        return db.execute(statement, arguments).fetchall()
