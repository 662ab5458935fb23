"""Nested JSON and odd fields, end to end: `Engine`, a live cluster, notifications and retained events."""

import json
from itertools import product

import pytest

from pubsub_cluster import Cluster, Engine
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.text_form import parse_text

pytestmark = pytest.mark.cluster

RULES = [
    "k = 1",
    "x = `y`",
    "x < y",
    "x = 18446744073709551616.0",
    "x != 18446744073709551616.0",
    "x >= -9223372036854775808",
    "x < inf",
    "y IN (18446744073709551616.0, 5)",
    "`m.` = 1",
    "a.b = 1 AND a.b = 2",
    "v = 99999",
    's SUFFIX "\ufffd"',
]
NUMBERS = [5, 2**64 - 1, 2**64, 2.0**64, 2**64 + 1, -(2**63) - 1, 10**400, [True, 1.5, 2**64 + 1]]
ODD = [
    {"k": 1, "limit": 2**64 - 1},
    {"k": 1, "m": {"": 1}},
    {"k": 1, "a.b": 1, "a": [{"b": 2}]},
    {"k": 1, "s": "cut \ud83d"},
]
LARGE = [{"k": 1, "v": list(range(100_000))}, {"k": 1, **dict.fromkeys(map(str, range(100_000)), 0)}]
EVENTS = [*ODD, *({"x": x, "y": y} for x, y in product(NUMBERS, NUMBERS))]


def expected(events):
    tests = {rule: compile_expression(parse_text(rule)) for rule in RULES}
    return [[rule for rule in RULES if tests[rule](flat)] for flat in map(flatten_event, events)]


def check_all_forms(target, events):
    right = expected(events)
    for batch in (events, json.dumps(events), "\n".join(map(json.dumps, events))):
        matches = target.publish(batch, ids=True)
        assert not matches.refused
        assert [matches.ids_of(at) for at in range(len(events))] == right


def test_engine_matches_nested_json_before_and_after_indexing():
    engine = Engine()
    for rule in RULES:
        engine.subscribe(rule, id=rule)
    for _ in range(2):
        check_all_forms(engine, EVENTS + LARGE)
        engine.rebuild()


def test_a_skipped_attribute_is_read_once_a_subscription_needs_it():
    engine, event = Engine(), [{"k": 1, "a": {"b": 1, "c": ["needle"]}}]
    rules = ["k = 1", "a.b = 1", 'ANY ATTRIBUTE CONTAINS "needle"']
    for count, rule in enumerate(rules, start=1):
        engine.subscribe(rule, id=rule)
        assert engine.publish(event, ids=True).ids_of(0) == rules[:count]
        engine.rebuild()


def test_cluster_matches_nested_json():
    with Cluster(shards=2, pin=False) as cluster, cluster.client() as client:
        client.publish(json.dumps(EVENTS), valid_until=2**62)
        right = expected(EVENTS)
        for rule in RULES:
            made = client.subscribe(rule, id=rule, owner="ann", retained=100)
            assert len(made.retained.events) == sum(rule in ids for ids in right), rule
        check_all_forms(client, EVENTS)

        before = client.status()["fallback_events"]
        check_all_forms(client, ODD + LARGE)
        assert client.status()["fallback_events"] == before
        assert client.publish(b'{"k":2,"k":1}', ids=True).ids_of(0) == ["k = 1"]
        assert client.status()["fallback_events"] == before + 1

        event = {"k": 1, "n": 10**30 + 1, "s": "\ud83d"}
        with client.listen("ann", timeout_s=30) as inbox:
            for batch in ([event], json.dumps(event)):
                client.publish(batch)
                assert next(inbox).event == {**event, "s": "\ufffd"}
