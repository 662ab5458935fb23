"""Subclasses of `str`, `int` and `float` count as their base type, in events and as constants."""

from dataclasses import make_dataclass
from enum import Enum, IntEnum

import numpy as np
import pandas as pd
import pytest

from pubsub_cluster import Engine, attr, highlight, point, search
from tests.simulation.cluster import SimulatedCluster


class Text(str):
    """Like Django's `SafeString`, it stays what it is in `str`."""

    def __str__(self):
        return self


class Count(int):
    def __int__(self):
        return 0


class Price(float):
    def __float__(self):
        return 0.0


PAIRS = [
    (Text("live"), "live"),
    (Count(7), 7),
    (Price(2.5), 2.5),
    (Price("inf"), float("inf")),
    (True, True),
    (Enum("State", {"ON": "live"}, type=str).ON, "live"),
    (IntEnum("Level", {"HIGH": 7}).HIGH, 7),
    (np.str_("live"), "live"),
    (np.float64(2.5), 2.5),
]
each_pair = pytest.mark.parametrize(("given", "plain"), PAIRS, ids=repr)
Record = make_dataclass("Record", ["v"])


@pytest.fixture
def client():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster.client()


def events_with(value):
    flat = [{"v": value}, {Text("v"): value}, {"v": [value]}, {"v": value, "other": {1}}]
    return [*flat, {"v": value, "wide": Count(2**70), "torn": Text("\ud800")}, Record(value)]


@each_pair
def test_values_in_events(client, given, plain):
    engine, events = Engine(), [*events_with(given), {Text("in"): {Text("v"): given}}]
    for own in engine, client:
        own.subscribe((attr("v") == plain) | (attr("in.v") == plain), id="rule")
        batches = [
            events,
            iter(events),
            {Text("v"): [given], "n": np.arange(1)},
            pd.DataFrame({"v": [given]}, dtype=object),
        ]
        for batch in *batches, {"v": given}:
            assert own.publish(batch, strict=True).counts.all()
        assert all(own.explain("rule", event).matches for event in events)
    assert all(map(engine.match, events))
    client.queue_put("q")
    for event in events:
        client.send(event)
    client.flush()
    items = client.queue_receive("q")
    assert len(items) == len(events) and repr(items[0].event["v"]) == repr(plain)


@each_pair
def test_constants(client, given, plain):
    rules = [attr("v") == given, attr(Text("v")).is_in([given])]
    rules += [{"attr": Text("v"), "op": "=", "value": given}, {"attr": "v", "op": "in", "value": [given]}]
    for own in Engine(), client:
        for rule in rules:
            own.subscribe(rule)
        own.subscribe_many(rules)
        assert own.publish([{"v": plain}, {"v": "other"}]).counts.tolist() == [2 * len(rules), 0]


@pytest.mark.parametrize(
    "build",
    [
        lambda: attr("s").prefix(Text("li")),
        lambda: attr("n").between(Count(1), Price(7.5)),
        lambda: attr("n") * Price(2.0) > Count(13),
        lambda: attr("list")[Count(1)] == Count(7),
        lambda: point(Text("n"), "n").within(meters=Count(9), lat=Price(7), lon=Price(7)),
        lambda: point("n", "n").inside(
            {
                "type": "Polygon",
                "coordinates": [[[Price(x), Count(y)] for x, y in [(6, 6), (9, 6), (6, 9), (6, 6)]]],
            }
        ),
        lambda: search(Text("live"), [Text("s")]),
        lambda: Text("s = 'live'"),
        lambda: {"attr": "n", "op": "between", "lo": Price(1), "hi": Count(9)},
        lambda: {"point": ["n", "n"], "op": "within", "meters": Price(9), "lat": Price(7), "lon": 7},
        lambda: {
            "dialect": "eventbridge",
            "filter": {Text("s"): [Text("live")], "n": [{"numeric": [">", Price(1.5), "<", Count(9)]}]},
        },
    ],
)
def test_other_places_in_rules(client, build):
    rule, event = build(), {"s": "live", "n": 7, "list": [0, 7]}
    for own in Engine(), client:
        own.subscribe(rule)
        assert own.publish([event]).match_count == 1
        assert own.preview(rule, events=[event]).match_count == 1


def test_highlights():
    [found] = highlight(attr("s").contains(Text("iv")), {"s": Text("live"), "n": Count(1)})
    assert (found.start, found.end) == (1, 3)
