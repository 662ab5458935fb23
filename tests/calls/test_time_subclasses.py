"""A subclass of `date`, `datetime` or `time`, such as freezegun's, means the same as its base class."""

import contextlib
import datetime as dt

import pytest
from freezegun import freeze_time

from pubsub_cluster import Engine, attr
from tests.simulation.cluster import SimulatedCluster

MOMENT, DAY = "2024-03-01T12:00:00Z", "2024-03-01"
PLAIN_DAY = dt.date(2024, 3, 1)


class Day(dt.date):
    pass


class Moment(dt.datetime):
    pass


class Hour(dt.time):
    pass


@pytest.fixture(params=["engine", "client"])
def own(request):
    if request.param == "engine":
        yield Engine()
        return
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster.client()


@pytest.fixture(params=["plain", "subclass", "frozen"])
def times(request, own):
    """A moment with a zone, the same without one, and its date."""
    with (
        freeze_time(MOMENT, ignore=["tests.simulation"])
        if request.param == "frozen"
        else contextlib.nullcontext()
    ):
        moment, day = (Moment, Day) if request.param == "subclass" else (dt.datetime, dt.date)
        yield moment(2024, 3, 1, 12, tzinfo=dt.UTC), moment(2024, 3, 1, 12), day(2024, 3, 1)


def test_in_events(own, times):
    made = own.subscribe(f'a = "{MOMENT}" AND b = "{MOMENT[:-1]}" AND c = "{DAY}" AND d = "12:30:00"')
    event = dict(zip("abcd", (*times, Hour(12, 30)), strict=True))
    assert own.publish([event, {name: [value] for name, value in event.items()}]).match_count == 2
    assert own.explain(made.id, event).matches


def test_in_constants(own, times):
    for value in (*times, Hour(12, 30)):
        own.subscribe(attr("a") == value)
    own.subscribe(attr("a").between(times[0], times[0]))
    events = [{"a": text} for text in (MOMENT, MOMENT[:-1], DAY, "12:30:00")]
    assert [len(own.publish([event])[0]) for event in events] == [4, 4, 1, 1], "a date covers its day"


def test_in_validity_and_at(own, times):
    moment, _, day = times
    made = own.subscribe("a = 1", valid_from=day, valid_until=moment)
    moments = [moment - dt.timedelta(hours=hours) for hours in (13, 1)] + [moment]
    assert [own.explain(made.id, {"a": 1}, at=at).matches for at in moments] == [False, True, False]


def test_in_metadata(own, times):
    made = own.subscribe("a = 1", metadata={"times": list(times)})
    assert own.describe(made.id)["metadata"] == {"times": [f"{MOMENT[:-1]}+00:00", MOMENT[:-1], DAY]}


@pytest.mark.parametrize("own", ["client"], indirect=True)
def test_in_a_set_of_rules(own, times):
    def rules(day):
        return [{"id": "a", "expr": attr("a") > day, "valid_from": day, "metadata": {"day": day}}]

    own.apply("rules", rules(PLAIN_DAY))
    assert own.apply("rules", rules(times[2])).unchanged_count == 1
