"""A seeded catalogue whose layout has deferred predicates, computed attributes, long lists and a directory.

The builder uses each of them only where it pays, so small examples never reach them.
"""

from random import Random
from typing import Any

import numpy as np

from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.blob import HEAD_DIRECTORY
from pubsub_cluster.shm.index.layout import COMPUTED_WORDS, IS_TERM, LayoutView

SERVICES, USERS, LIST_SIZE = 40, 2_000, 40
WORDS = ["timeout", "refused", "ошибка", "straße"]


def mixed_rules(random: Random, prefix: str = "") -> dict[str, str]:
    """Return 700 expressions by id. Each id starts with `prefix` and the kind of its rule."""

    def service() -> str:
        return f"service = {random.randrange(SERVICES)}"

    def pattern() -> str:
        case = random.choice(["", " IGNORE CASE"])
        return f"message MATCHES '{random.choice(WORDS)}.*[0-{random.randrange(10)}]x{{1,9}}'{case}"

    def change() -> str:
        return f"(price - open) / open {random.choice('<>')} {random.uniform(-1, 1):.3f}"

    def users() -> str:
        return f"user IN ({', '.join(map(str, random.sample(range(USERS), LIST_SIZE)))})"

    kinds = {
        "pattern": (40, lambda: f"{service()} AND {random.choice(['', 'NOT '])}{pattern()}"),
        "clauses": (30, lambda: f"({service()} AND {pattern()}) OR ({service()} AND price < level)"),
        "pair": (20, lambda: f"{service()} AND price {random.choice(['<', '>=', '!='])} `open`"),
        "term": (120, change),
        "either": (30, lambda: f"{service()} OR {change()}"),
        "part": (120, lambda: f"ANY lines (state = 'late' AND days > {random.randrange(3)})"),
        "list": (40, users),
        "threshold": (300, lambda: f"level > {random.uniform(0, 1_000):.2f}"),
    }
    return {f"{prefix}{kind}-{at}": make() for kind, (count, make) in kinds.items() for at in range(count)}


def mixed_events(random: Random, count: int) -> list[dict[str, Any]]:
    """Return events for these rules. An attribute always has the same type, but may be missing."""

    def event() -> dict[str, Any]:
        word = random.choice([str.lower, str.lower, str.title])(random.choice(WORDS))
        lines = [{"state": random.choice(["late", "sent"]), "days": random.randrange(4)} for _ in range(2)]
        values = {
            "service": random.randrange(SERVICES),
            "message": f"{word} after {random.randrange(10)}x",
            "price": round(random.uniform(1, 20), 2),
            "open": float(random.randrange(12)),
            "lines": lines[: random.randint(1, 2)],
            "user": random.sample(range(USERS), random.randint(1, 3)),
            "level": random.expovariate(1 / 30),
        }
        return {name: value for name, value in values.items() if random.random() < 0.9}

    return [event() for _ in range(count)]


def naive_matches(rules: dict[str, str], events: list[dict[str, Any]]) -> list[list[str]]:
    """Return the sorted ids that each event matches."""
    naive = NaiveMatcher()
    for name, text in rules.items():
        naive.subscribe(name, parse_text(text))
    return [sorted(naive.match(event)) for event in events]


def assert_has_every_method(catalogue: CatalogueReader, layout: LayoutView) -> None:
    """Fail if the builder no longer gives these rules what they are meant to test."""
    without_bit = np.delete(np.arange(layout.counts.predicates), layout.bit_catalogue)
    assert {PredicateKind.TEXT, PredicateKind.COMPARE} <= set(catalogue.columns.predicate_kind[without_bit])
    is_term = layout.computed[COMPUTED_WORDS - 1 :: COMPUTED_WORDS] & IS_TERM
    assert is_term.any() and not is_term.all(), "a computed term and a shared part"
    assert HEAD_DIRECTORY in layout.cluster_blob
    lists = [row for row in layout.row_catalogue.tolist() if "list-" in catalogue.subscription_id(row)]
    assert layout.row_many[np.isin(layout.row_catalogue, lists)].any(), "filed under each member"
