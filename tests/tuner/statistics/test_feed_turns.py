"""Which feeds a build is for, while they take turns or end."""

import random

import orjson
import pytest

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.tuner.statistics.feed_turns import FEEDS_MAX, PROFILE_EVENTS, FeedTurns
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample

HOUR_S = 3_600
KINDS = {
    "attributes": lambda feed, draw: (0, {f"{feed}{n}": draw(8) for n in range(6)}),
    "a value": lambda feed, draw: (0, {"type": feed} | {f"a{n}": draw(8) for n in range(12)}),
    "tenants": lambda feed, draw: (ord(feed), {f"a{n}": draw(8) for n in range(12)}),
    "magnitudes": lambda feed, draw: (0, {"price": 10.0 ** (ord(feed) - 96) * (1 + draw(999) / 1_000)}),
}


class Tuner:
    def __init__(self, kind):
        self.turns, self.event_of, self.now_s, self.draw = (
            FeedTurns(),
            KINDS[kind],
            0.0,
            random.Random(1).randrange,
        )
        self.names = {name for feed in "abcde" for name in self.event_of(feed, self.draw)[1]} | {
            "id",
            TENANT_ATTRIBUTE,
        }

    def turn(self, feed, duration_s=60, harms=True):
        """Sample a feed and build; return the other feeds that the build is for."""
        self.now_s += duration_s
        common = {"hour": int(self.now_s // HOUR_S) % 24}
        events = [self.event_of(feed, self.draw) for _ in range(PROFILE_EVENTS)]
        flat = [
            (
                tenant,
                {name: (value,) for name, value in (own | common | {"id": str(self.draw(1 << 60))}).items()},
            )
            for tenant, own in events
        ]
        self.turns.observe(flat, self.now_s)
        sample = PayloadSample(EMPTY_SCHEMA, Limits())
        sample.add_document("json", orjson.dumps({"feed": feed}))
        others = self.turns.begin_build(sample, self.names, self.now_s)
        if harms:
            self.turns.remember_left_feed()
        return "".join(sorted({values["feed"][0] for one in others for _, values in one.newest(1)} - {feed}))


@pytest.fixture(params=KINDS)
def tuner(request):
    return Tuner(request.param)


def test_feeds_that_follow_each_other_for_good_are_not_mixed(tuner):
    assert [tuner.turn(feed) for feed in "aabbcde"] == [""] * 7


@pytest.mark.parametrize("turn_s", [45, 12 * HOUR_S])
@pytest.mark.parametrize("feeds", ["ab", "abc"])
def test_from_the_first_return_on_each_build_is_for_all_feeds(tuner, feeds, turn_s):
    assert [tuner.turn(feed, turn_s) for feed in feeds] == [""] * len(feeds)
    for feed in feeds * 10:
        assert tuner.turn(feed, turn_s, harms=False) == feeds.replace(feed, "")


def test_a_feed_is_left_out_once_it_is_gone_and_kept_longer_after_it_comes_back(tuner):
    assert [tuner.turn(feed) for feed in "abaa"] == ["", "", "b", "b"]
    assert tuner.turn("a", 1_000) == ""
    assert tuner.turn("b") == "a"
    assert tuner.turn("b", 1_000) == "a"


def test_harmless_changes_displace_no_feed():
    tuner = Tuner("attributes")
    tuner.names.add("hour")
    tuner.turn("a"), tuner.turn("b")
    for _ in range(2 * FEEDS_MAX):
        tuner.turn("b", HOUR_S, harms=False)
    assert tuner.turn("a") == "b"
