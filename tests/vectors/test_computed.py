"""The vectors of structure, arithmetic, words and distance, in every matcher."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster, Engine
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import NaiveMatcher, holds
from pubsub_cluster.language.reference.normal_form import form_holds
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.syntax.text_form import parse_text

VECTORS = json.loads(Path(__file__).with_name("computed.json").read_text())
EVENTS = [event for vector in VECTORS for event in vector["matches"] + vector["misses"]]


@pytest.fixture(scope="module")
def expected():
    naive = NaiveMatcher()
    for vector in VECTORS:
        naive.subscribe(vector["id"], parse_text(vector["expr"]))
    return list(map(naive.match, EVENTS))


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["id"])
def test_references_and_explain_pass_the_vectors(vector):
    expression, engine = parse_text(vector["expr"]), Engine()
    engine.subscribe(vector["expr"], id="it")
    for key, truth in (("matches", True), ("misses", False)):
        for event in vector[key]:
            assert holds(expression, flatten_event(event)) is truth, event
            assert form_holds(normalise(expression), flatten_event(event)) is truth, event
            assert engine.explain("it", event).tree.holds is truth, event


@pytest.mark.long
def test_engine_passes_the_vectors_before_and_after_a_build_and_a_save(expected, tmp_path):
    engine = Engine()
    engine.subscribe("ANY gone (x * 2 = 1)", id="gone")
    for vector in VECTORS:
        engine.match({})
        engine.subscribe(vector["expr"], id=vector["id"])
    engine.unsubscribe("gone")
    assert list(map(engine.match, EVENTS)) == expected
    engine.rebuild()
    assert [engine.match(json.dumps(event).encode()) for event in EVENTS] == expected
    engine.save(tmp_path / "saved")
    assert list(map(Engine.load(tmp_path / "saved").match, EVENTS)) == expected


@pytest.mark.cluster
def test_cluster_and_retained_events_pass_the_vectors(expected):
    with Cluster(shards=2) as cluster, cluster.client() as client:
        client.subscribe("ANY gone (x * 2 = 1)", id="gone")
        for half in (EVENTS[:50], EVENTS[50:]):
            client.publish(half, valid_until=2**62)
        for vector in VECTORS:
            made = client.subscribe(vector["expr"], id=vector["id"], retained=len(EVENTS))
            wanted = [event for event, ids in zip(EVENTS, expected, strict=True) if vector["id"] in ids]
            assert [each["event"] for each in made.retained.events] == wanted, vector["id"]
        client.unsubscribe("gone")
        for _ in ("delta", "compacted layout"):
            matches = client.publish(EVENTS, ids=True)
            assert [matches.ids_of(at) for at in range(len(EVENTS))] == expected
            client.tune_now()


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--map", "body.*=*"]], ids=["plain", "renamed"])
def test_match_command_passes_the_vectors(expected, options, tmp_path):
    rules = [{"id": vector["id"], "expr": vector["expr"]} for vector in VECTORS]
    events = [{"body": event} for event in EVENTS] if options else EVENTS
    for name, lines in (("rules.ndjson", rules), ("events.ndjson", events)):
        (tmp_path / name).write_text("\n".join(map(json.dumps, lines)))
    result = CliRunner().invoke(
        cli,
        [
            "match",
            "--json",
            *options,
            "--rules",
            str(tmp_path / "rules.ndjson"),
            str(tmp_path / "events.ndjson"),
        ],
    )
    found = {(each["line"], each["rule_id"]) for each in map(json.loads, result.stdout.splitlines())}
    assert found == {(line, name) for line, ids in enumerate(expected, 1) for name in ids}


def test_declared_domains_apply_inside_elements():
    attributes = [
        Attribute("legs.at", DomainKind.TIMESTAMP),
        Attribute("legs.until", DomainKind.TIMESTAMP),
        Attribute("legs.seat", DomainKind.ENUMERATED, values=("aisle", "window")),
    ]
    engine = Engine(Schema(tuple(attributes), closed=True))
    engine.subscribe(
        'ANY legs (seat = "aisle" AND at > "2026-01-01T00:00:00Z" AND until - at = 1000000)', id="it"
    )
    leg = {"at": "2026-01-02T01:00:00+01:00", "until": "2026-01-02T00:00:01Z"}
    assert engine.match({"legs": [{**leg, "seat": "aisle"}]}) == ["it"]
    assert engine.match({"legs": [{**leg, "seat": "window"}, {"seat": "aisle"}]}) == []
    for wrong in ("ALL legs (seat = 1)", "ALL legs (row = 1)", "legs.seat + 1 > 0", "other IS NULL"):
        with pytest.raises(PubSubError, match=r"domain|not declared"):
            engine.subscribe(wrong)


def test_explain_shows_each_element():
    engine = Engine()
    engine.subscribe("ANY f (w = 300 AND h IS NOT NULL)", id="it")
    text = str(engine.explain("it", {"f": [{"w": 300, "h": None}, {"w": 728, "h": 90}]}))
    for part in ("- ANY f  (holds for 0 of 2 elements)", "[h is null]", "- w = 300   [w is 728]"):
        assert part in text
