"""A call that refuses an event or a rule handles the others, and then raises an error with all results."""

import itertools
import pickle

import numpy as np
import pytest

from pubsub_cluster import (
    BusyError,
    CallerError,
    Engine,
    EventError,
    LimitError,
    PubSubError,
    UnknownIdError,
    attr,
)
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

GOOD, BAD = {"p": 2}, {"p": 2, "humidity": b"bytes"}
LARGE = {"s": "x" * DEFAULT_LIMITS.batch_size_bytes_max}


@pytest.fixture
def client():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster.client()


@pytest.fixture(params=["engine", "client"])
def own(request):
    return Engine() if request.param == "engine" else request.getfixturevalue("client")


def raised(call, kind=CallerError):
    with pytest.raises(kind) as caught:
        call()
    return caught.value


def failures(results):
    return [isinstance(one, PubSubError) for one in results]


def test_an_item_may_be_an_expression(own):
    atom = {"attr": "p", "op": ">", "value": 1}
    items = ["p > 1", attr("p") > 1, atom, {"and": [atom]}, {"dialect": "sql", "filter": "p > 1"}]
    made = own.subscribe_many([*items, {"expr": atom}])
    assert [own.explain(one.id, {"p": 2}).matches for one in made] == [True] * 6


@pytest.mark.parametrize("form", [list, iter])
def test_a_refused_event_raises_after_the_others_are_matched(own, form):
    own.subscribe("p > 1")
    error = raised(lambda: own.publish(form([GOOD, BAD, GOOD, BAD])), EventError)
    assert str(error).startswith("2 of 4 events were refused; event 1: ") and "humidity" in str(error)
    assert (error.fields["event_index"], error.fields["refused_count"]) == (1, 2)
    copy = pickle.loads(pickle.dumps(error))  # as a process pool does
    for matches in error.results, copy.results, own.publish(form([GOOD, BAD, GOOD, BAD]), strict=False):
        assert matches.counts.tolist() == [1, 0, 1, 0] and sorted(matches.refused) == [1, 3]
    assert list(raised(lambda: own.publish(BAD)).results.refused) == [0]


def test_a_repeated_batch_raises_again_and_notifies_once(client):
    client.queue_put("q")
    client.subscribe("p > 1", owner="ann")
    for _ in range(2):
        assert list(raised(lambda: client.publish([GOOD, BAD], batch_id="b")).results.refused) == [1]
    assert len(drain(client, "q")) == 1


def test_an_oversized_event_stops_no_other_of_an_iterator(own):
    own.subscribe("p > 1")
    error = raised(lambda: own.publish(iter([GOOD, LARGE, GOOD])), EventError)
    assert error.results.counts.tolist() == [1, 0, 1] and error.limit == DEFAULT_LIMITS.batch_size_bytes_max


def test_a_batch_that_fails_as_a_whole_has_the_results_of_those_before_it():
    limits = Limits(events_per_batch_max=2, matches_per_batch_max=3)
    with SimulatedCluster(has_tuner=False, workers=1, limits=limits) as cluster, cluster.client() as client:
        client.subscribe_many(["p > 1"] * 2)
        assert raised(lambda: client.publish([GOOD, GOOD]), LimitError).results is None
        error = raised(lambda: client.publish(iter([BAD, GOOD, GOOD, GOOD])), LimitError)
        assert list(error.results.refused) == [0] and error.fields["published_count"] == 2
        assert "1 of 2 events were refused" in str(error) and error.fields["refused_count"] == 1
        error = raised(lambda: list(client.publish_stream([[BAD], [GOOD, GOOD]])), LimitError)
        assert len(error.results) == 1 and "1 of 1 events were refused" in str(error)


@pytest.mark.parametrize("call", ["subscribe_many", "update_many", "unsubscribe_many", "subscribe_stream"])
def test_a_bulk_change_that_fails_midway_names_earlier_refusals(call, monkeypatch):
    def second_fails(reply, count):
        if next(replies):
            raise BusyError("no room")
        return [CallerError("bad item")] * count

    replies, limits = itertools.count(), Limits(subscriptions_per_request_max=2)
    items = [id if call == "unsubscribe_many" else {"id": id, "expr": "p > 1"} for id in "abcd"]
    with SimulatedCluster(has_tuner=False, workers=1, limits=limits) as cluster, cluster.client() as client:
        monkeypatch.setattr("pubsub_cluster.client.catalogue.results_of", second_fails)
        error = raised(lambda: list(getattr(client, call)(items)), BusyError)
    assert "2 of 2 items were refused; item 0: bad item" in str(error)
    assert failures(error.results) == ([] if call == "subscribe_stream" else [True, True])


def test_a_failing_iterator_hides_no_refusal():
    def events():
        yield from [BAD, *[GOOD] * 20_000]
        raise OSError("the source is gone")

    limits = Limits(events_per_batch_max=1_000)
    with SimulatedCluster(has_tuner=False, workers=1, limits=limits) as cluster, cluster.client() as client:
        client.subscribe("p > 1")
        assert "were refused; event 0" in raised(lambda: client.publish(events()), OSError).__notes__[0]


@pytest.mark.parametrize("in_flight", [1, 4, 64])
def test_a_stream_publishes_a_whole_list_before_it_raises(client, in_flight):
    client.subscribe("p > 1")
    batches, yielded = [[GOOD], [BAD, GOOD], *[[GOOD]] * 8], []
    error = raised(lambda: yielded.extend(client.publish_stream(batches, in_flight=in_flight)))
    assert len(yielded) == 1 and [one.match_count for one in error.results] == [1] * 9
    assert len(list(client.publish_stream(batches, in_flight=in_flight, strict=False))) == 10


@pytest.mark.parametrize("in_flight", [1, 4])
def test_an_endless_stream_raises_and_accounts_for_each_batch_that_it_took(client, in_flight):
    numbers, yielded = itertools.count(), []
    batches = ([BAD if number == 2 else GOOD] for number in numbers)
    error = raised(lambda: yielded.extend(client.publish_stream(batches, in_flight=in_flight)))
    assert len(yielded) == 2 and error.results[0].refused and next(numbers) == 2 + len(error.results)


def test_closing_raises_for_a_refusal_that_nobody_has_read(client):
    assert raised(client.publish_soon([GOOD, BAD]).result).results.refused
    assert client.publish_soon([BAD]).result(strict=False).refused
    client.publish_soon([GOOD, BAD, BAD])
    assert raised(client.close).fields["failed_count"] == 2


def test_a_refused_item_raises_after_the_others_have_taken_effect(own):
    error = raised(lambda: own.subscribe_many(["p >", {"id": "a", "expr": "p > 1"}, None]))
    assert str(error).startswith("2 of 3 items were refused; item 0: expected")
    assert failures(error.results) == [True, False, True] and own.publish(GOOD).match_count == 1
    error = raised(lambda: own.update_many([{"id": id, "enabled": False} for id in "ba"]), UnknownIdError)
    assert failures(error.results) == [True, False] and own.publish(GOOD).match_count == 0
    assert failures(raised(lambda: own.unsubscribe_many([None, "a"])).results) == [True, False]
    assert failures(own.unsubscribe_many(["a"])) == [True]  # an unknown id loses nothing


def test_without_strict_a_bulk_change_returns_its_errors(own):
    made = own.subscribe_many([{"id": "a", "expr": "p > 1"}, "p >"], strict=False)
    changed = own.update_many([{"id": id, "enabled": False} for id in "ab"], strict=False)
    for results in made, changed, own.unsubscribe_many(["a", None], strict=False):
        assert failures(results) == [False, True]


def test_a_stream_of_subscriptions_raises_at_its_end(client):
    yielded = []
    assert "1 of 2 items" in str(raised(lambda: yielded.extend(client.subscribe_stream(["p >", "p > 1"]))))
    assert failures(yielded) == [True, False]
    assert failures(client.subscribe_stream(["p >"], strict=False)) == [True]


@pytest.mark.parametrize("event", [{"tags": ["python", "senior"]}, {"tags": ("python",), "n": [1]}, {}])
def test_a_dictionary_of_plain_lists_is_refused(own, event):
    assert "[event]" in raised(lambda: own.publish(event, strict=False)).remedy
    assert len(own.publish([event])) == len(own.publish({**event, "id": 1})) == 1
    assert len(own.publish({"tags": np.array(["python", "senior"]), "n": [1, 2]})) == 2


def test_an_expression_joins_the_set_of_the_call(client):
    [made] = client.subscribe_many(["p > 1"], set="s")
    assert client.set_members("s") == [made.id]
