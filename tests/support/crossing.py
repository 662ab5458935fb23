"""Seeded rules of every kind, and events whose values have further readings, in every form of batch.

The constants and values come from a few numbers and instants in many spellings, so most comparisons are ties.
"""

import csv
import io
import json
from datetime import datetime
from random import Random
from typing import Any, NamedTuple

import pandas as pd
import pyarrow as pa

from pubsub_cluster import read_batches, read_events
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.json_writer import expression_to_json
from pubsub_cluster.protocol.batch.python_values import fields_of
from pubsub_cluster.readers.formats.csv_rows import ARROW_SIZE_BYTES_MIN
from tests.support import times

NUMBERS = [0, 5, 20, 20.5, 100, -3]
NUMBERS_AS_TEXT = ["5", "05", "20", "20.50", " 100", "1e2", "-3", "+0"]
EPOCHS = [1772668800, 1772668800000, 1772668799.5, 1772668800000001, 1772755200 * 10**9]
DATES = ["2026-03-04", "2026-03-05", "2026-03-06"]
WORDS = ["N/A", "fatal", "e1x12", "road bike", "yes", "1,5"]
NAMES, SIGNS, ORDERS = ["a", "b", "c"], times.SIGNS, times.SIGNS[2:]
EVENT_COUNT = 40


def constant(draw):
    pool = draw.choice([NUMBERS, NUMBERS, NUMBERS_AS_TEXT, DATES, [times.time_text(draw)]])
    return repr(draw.choice(pool))


def predicate(draw, names=NAMES):
    name, other, sign, order = draw.choice(names), draw.choice(names), draw.choice(SIGNS), draw.choice(ORDERS)
    number, negation = draw.choice(NUMBERS), draw.choice(["", "NOT "])
    members = ", ".join(draw.choice([constant(draw), repr(draw.choice(WORDS))]) for _ in range(2))
    lo, hi = draw.choice(
        [(5, 20.5), ("'05'", "'20'"), map(repr, DATES[:2]), (repr(DATES[0]), constant(draw))]
    )
    return draw.choice(
        [
            f"{name} {sign} {constant(draw)}",
            f"{name} {order} {constant(draw)}",
            f"{name} {order} {times.time_text(draw)!r}",
            f"{name} {sign} STRING {draw.choice(NUMBERS_AS_TEXT + DATES)!r}",
            f"{name} {negation}BETWEEN {lo} AND {hi}",
            f"{name} {negation}IN ({members})",
            f"{name} {negation}IN (5, 20)",
            f"{name} != {draw.choice(WORDS).upper()!r} IGNORE CASE",
            f"{name} {draw.choice(SIGNS[:2])} TRUE",
            f"NUMBER({name}) {sign} {number}",
            f"NUMBER({name}) {negation}IN (5, 100)",
            f"{negation}EXISTS NUMBER({name})",
            f"{name} {sign} `{other}`",
            f"{name} {order} `{other}`",
            f"{name} * 2 {sign} `{other}` + {number}",
            f"{name} + 15 {sign} `{other}`",
            f"{name}[0] {sign} {other}[0]",
            f"{name}[0] {sign} {constant(draw)}",
            f"{name} MATCHES '^[e2][0-9]'",
            f"{name} CONTAINS WORDS 'bikes' STEMMED 'english'",
            f"{name} IS OBJECT",
            f"POINT({name}, {other}) WITHIN 100 km OF (20, 20)",
        ]
    )


def condition(draw, depth=0):
    if depth == 2 or draw.random() < 0.25 + 0.3 * depth:
        quantified = f"{draw.choice(['ANY', 'ALL'])} {draw.choice(NAMES)} ({predicate(draw, ['@'])})"
        return "NOT " * (draw.random() < 0.2) + (quantified if draw.random() < 0.15 else predicate(draw))
    return "(" + draw.choice([" AND ", " OR "]).join(condition(draw, depth + 1) for _ in range(2)) + ")"


def rule(draw):
    name, other, order = draw.choice(NAMES), draw.choice(NAMES), draw.choice(ORDERS)
    dialects = [
        ("sql", f"{name} {order} {constant(draw)} OR {name} {order} {other}"),
        ("sql", f"{name} * 2 > {other} OR {name} NOT IN (5, 20)"),
        ("eventbridge", {name: [{"numeric": [order, 20]}, DATES[1]], other: [{"anything-but": "5"}]}),
        ("search", {"text": draw.choice(["20", "bike OR 100", "-5"]), "fields": [name, other]}),
    ]
    if draw.random() < 0.1:
        return dict(zip(("dialect", "filter"), draw.choice(dialects), strict=True))
    # A rare equality lets the index defer the patterns and comparisons beside it.
    text = draw.choice(["", f"n = {draw.randrange(3)} AND "]) + condition(draw)
    if draw.random() < 0.25:
        text = f"n = {draw.randrange(3)} AND {predicate(draw)} AND ({name} {order} `{other}` OR n = 7)"
    return text if draw.random() < 0.7 else expression_to_json(expression_from_any(text))


def text_value(draw):
    return draw.choice(draw.choice([NUMBERS_AS_TEXT, DATES, WORDS, [times.time_text(draw)], ["1772668800"]]))


def any_value(draw, may_nest=True):
    if may_nest and draw.random() < 0.25:
        return [any_value(draw, False) for _ in range(draw.randrange(4))]
    rare = draw.choice([True, None, float("nan"), 2**70, *EPOCHS])
    return draw.choice([draw.choice(NUMBERS), draw.choice(NUMBERS), text_value(draw), text_value(draw), rare])


_COLUMNS = [
    text_value,
    lambda draw: draw.choice(NUMBERS_AS_TEXT),
    lambda draw: draw.choice([5, 20, 100]),
    lambda draw: float(draw.choice([*NUMBERS, *EPOCHS[:3], "nan"])),
    lambda draw: datetime(2026, 3, draw.choice([4, 5]), draw.choice([0, 23])),
]


def events_of(draw, makers):
    return [
        {"n": draw.randrange(3), **{name: make(draw) for name, make in zip(NAMES, makers, strict=True)}}
        for _ in range(EVENT_COUNT)
    ]


def table_of(draw, is_large):
    """Return a CSV file. A large one is read as columns."""
    cells = [text_value, _COLUMNS[1], lambda draw: draw.choice([5, 20, 100, "", "N/A", 1772668800])]
    rows = events_of(draw, [draw.choice([*cells, _COLUMNS[2], _COLUMNS[2]]) for _ in NAMES])
    padding = "x" * (2 * ARROW_SIZE_BYTES_MIN // EVENT_COUNT if is_large else 1)
    writer = csv.DictWriter(text := io.StringIO(), [*rows[0], "note"], restval=padding)
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue().encode()


class Batch(NamedTuple):
    """What is published, and its events as the naive matcher takes them."""

    form: str
    given: Any
    events: list[Any]


def batches(draw):
    rows, flat = events_of(draw, [any_value] * 3), events_of(draw, [draw.choice(_COLUMNS) for _ in NAMES])
    # A frame cannot tell null from a member that is absent.
    present = [{name: value for name, value in one.items() if value == value} for one in flat]
    found = [
        Batch("rows", rows, rows),
        Batch("JSON", times.documents(json.loads(json.dumps(rows).replace("NaN", "null"))), rows),
        Batch("the rows of a frame", flat, flat),
        Batch("pandas", pd.DataFrame(flat), present),
        Batch("Arrow", pa.Table.from_pylist(flat), present),
    ]
    for is_large in False, True:
        table = table_of(draw, is_large)
        cells = list(read_events(io.BytesIO(table), format="csv"))
        events = list(map(fields_of, cells))
        found.append(Batch("rows of cells", cells, events))
        first = 0
        for batch in read_batches(io.BytesIO(table), format="csv"):
            found.append(
                Batch(f"cells in a {type(batch).__name__}", batch, events[first : first + len(batch)])
            )
            first += len(batch)
    return found


class Case:
    """Rules and batches, with the naive matcher's answers."""

    def __init__(self, seed, rule_count):
        draw = Random(seed)
        self.rules = {f"r{number}": rule(draw) for number in range(rule_count)}
        self.batches = batches(draw)
        tests = {id: compile_expression(expression_from_any(one)) for id, one in self.rules.items()}
        self.expected = [
            [
                {id for id, test in tests.items() if test(values)}
                for values in map(flatten_event, batch.events)
            ]
            for batch in self.batches
        ]

    def items(self, ids=None):
        """Return all rules or some, for `subscribe_many`."""
        return [{"id": id, "expr": self.rules[id]} for id in ids or self.rules]

    def check(self, publish, ids=None):
        """Publish each batch to a matcher that has all rules, or those of `ids`."""
        for batch, expected in zip(self.batches, self.expected, strict=True):
            found = publish(batch.given, ids=True)
            for at, wanted in enumerate(expected):
                wrong = set(found.ids_of(at)) ^ (wanted & set(ids or self.rules))
                assert not wrong, (
                    batch.form,
                    batch.events[at],
                    [(self.rules[id], id in wanted) for id in wrong],
                )
