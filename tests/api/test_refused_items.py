"""Bulk calls take bare expressions, and warn once about the items that they refuse."""

import warnings

import pytest

from pubsub_cluster import Engine, PubSubError, PubSubWarning, RefusedItemWarning, attr
from tests.simulation.cluster import SimulatedCluster


@pytest.fixture
def client():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster.client()


@pytest.fixture(params=["engine", "client"])
def own(request):
    return Engine() if request.param == "engine" else request.getfixturevalue("client")


def warned(call):
    with warnings.catch_warnings(record=True, action="always") as found:
        call()
    return [str(one.message) for one in found if one.category.__name__ == "RefusedItemWarning"]


@pytest.mark.parametrize("replace", [False, True])
def test_an_item_may_be_an_expression(own, replace):
    atom = {"attr": "p", "op": ">", "value": 1}
    items = ["p > 1", attr("p") > 1, atom, {"and": [atom]}, {"dialect": "sql", "filter": "p > 1"}]
    made = own.subscribe_many([*items, {"expr": atom}], replace=replace)
    assert [own.explain(one.id, {"p": 2}).matches for one in made] == [True] * 6


def test_a_bulk_call_warns_once_and_a_single_call_only_raises(own):
    [text] = warned(lambda: own.subscribe_many([{"id": "a", "expr": "p > 1"}, "p >", None]))
    assert text.startswith("2 of 3 items were refused") and "Item 1: expected" in text
    assert len(warned(lambda: own.update_many([{"id": name, "enabled": False} for name in "abc"]))) == 1
    assert len(warned(lambda: own.unsubscribe_many([None]))) == 1
    assert not warned(lambda: own.unsubscribe_many(["a", "unknown"]))
    for call in lambda: own.subscribe("p >"), lambda: own.update("unknown", "p > 1"):
        with warnings.catch_warnings(action="error"), pytest.raises(PubSubError):
            call()


@pytest.mark.parametrize("broad", [Warning, UserWarning, PubSubWarning])
def test_with_warnings_as_errors_a_bulk_call_returns_its_results(own, broad):
    with warnings.catch_warnings(record=True, action="error", category=broad) as shown:
        made = own.subscribe_many([{"id": "a", "expr": "p > 1"}, "p >"])
        changed = own.update_many([{"id": name, "enabled": False} for name in "ab"])
        removed = own.unsubscribe_many(["a", None])
    for results in made, changed, removed:
        assert [isinstance(one, PubSubError) for one in results] == [False, True]
    assert len(shown) == 3


@pytest.mark.parametrize("is_broad_too", [False, True])
def test_a_filter_that_names_the_warning_raises_it(own, is_broad_too):
    calls = [
        lambda: own.subscribe_many([{"id": "a", "expr": "p > 1"}, "p >"]),
        lambda: own.update_many([{"id": name, "enabled": False} for name in "ab"]),
        lambda: own.unsubscribe_many(["a", None]),
    ]
    if not isinstance(own, Engine):
        calls.append(lambda: list(own.subscribe_stream(["p > 1", "p >"])))
    with warnings.catch_warnings(action="error", category=RefusedItemWarning):
        if is_broad_too:
            warnings.simplefilter("error")
        for call in calls:
            with pytest.raises(RefusedItemWarning, match="1 of 2 items"):
                call()


def test_a_stream_warns_at_its_end(client):
    [text] = warned(lambda: list(client.subscribe_stream(["p > 1", "p >"])))
    assert text.startswith("1 of 2 items")


def test_an_expression_joins_the_set_of_the_call(client):
    [made] = client.subscribe_many(["p > 1"], set="s")
    assert client.set_members("s") == [made.id]
