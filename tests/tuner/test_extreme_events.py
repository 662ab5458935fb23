"""No valid event ends the tuner, or makes one of its steps fail."""

import json
import logging
from unittest.mock import Mock

import numpy as np
import pytest

from pubsub_cluster.health.feeds.checks import FeedChecks
from pubsub_cluster.tuner.process import TunerLoop
from pubsub_cluster.tuner.statistics.feed_turns import FeedTurns
from tests.simulation.cluster import SimulatedCluster

EXTREMES = [
    *(sign * 10**digits for digits in (19, 400, 4_000) for sign in (1, -1)),
    *(2**63 - 1, -(2**63), 2**64 - 1, 1.7976931348623157e308, -1.7976931348623157e308, 5e-324, -0.0),
    *("", "\0", "9" * 5_000, "1e999", "-1e-999", "nan", "٣", "²", "1,5 kg", "\U0010ffff", "x" * 60_000),
    *(True, None, [], {}, [[]], [10**400, "1", None, 0.5], {"": {"": 10**400}}, list(range(2_000))),
]
RULES = ["v > 5", "v = 1 AND w < 3", "v IN (1, 2.5, 'x')", "v PREFIX 'x'", "v * 2 - w > 1", "NUMBER(v) > 3"]
RULES += ["v < w", "ANY ATTRIBUTE CONTAINS '99'", "POINT(v, w) WITHIN 5 km OF (52, 13)", "v MATCHES '^9+'"]


@pytest.fixture
def cluster():
    with SimulatedCluster(workers=1) as cluster:
        yield cluster


def sample_and_build(cluster, client, events):
    """Return the summary of a build after the tuner has looked at the events."""
    for _ in range(2):
        cluster.advance(2)
        client.publish(events)
    cluster.advance(4)
    generation = client.tune_now()["generation"]
    cluster.run_until(lambda: any(one["generation"] > generation for one in cluster.parts.tuner.history))
    return cluster.parts.tuner.history[-1]


@pytest.mark.long
def test_extreme_values(cluster, caplog):
    client = cluster.client()
    client.subscribe_many({"expr": rule, "owner": f"o{at}"} for at, rule in enumerate(RULES))
    batches = [[json.dumps({"v": one, "w": one, "text": "12"}).encode()] * 20 for one in EXTREMES]
    batches += [
        {"v": np.full(20, one, kind), "w": np.arange(20)}
        for one, kind in (
            (2**64 - 1, np.uint64),
            (-(2**63), np.int64),
            (1.7e308, float),
            (65_504, np.float16),
        )
    ]
    for batch in batches:
        assert sample_and_build(cluster, client, batch)["sampled_events"]
        assert not [one for one in caplog.records if one.levelno >= logging.ERROR], str(batch)[:80]
    assert cluster.parts.tuner.restarts == cluster.parts.tuner.builds_failed == 0


@pytest.mark.parametrize(
    ("observer", "method"),
    [(FeedChecks, "observe"), (FeedChecks, "find"), (FeedTurns, "observe"), (TunerLoop, "_check")],
)
def test_a_failing_observer_is_logged_once_and_the_tuner_goes_on(
    cluster, caplog, monkeypatch, observer, method
):
    monkeypatch.setattr(observer, method, Mock(side_effect=OverflowError("too large")))
    client = cluster.client()
    client.subscribe("v > 5")
    assert sample_and_build(cluster, client, [{"v": "1.5"}] * 40)["sampled_events"] == 80
    assert caplog.text.count("OverflowError: too large") == 1 and cluster.parts.tuner.restarts == 0
