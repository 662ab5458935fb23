"""`at` takes a `datetime` wherever it takes microseconds."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from pubsub_cluster import CallerError, Cluster, Engine, SharedIndex

END = datetime(2040, 1, 1, tzinfo=UTC)
BEFORE = (END - timedelta(microseconds=1)).astimezone(timezone(timedelta(hours=5)))
EVENT = {"x": 1}


def check(*calls):
    """Each call takes `at`, and returns whether a rule that is valid until `END` matches."""
    assert all(call(BEFORE) for call in calls) and not any(call(END) for call in calls)
    for call in calls:
        with pytest.raises(CallerError, match="`at` has no time zone"):
            call(datetime(2040, 1, 1))


def test_an_engine():
    engine = Engine(injected_clock=True)
    engine.subscribe("x = 1", valid_until=END)
    check(lambda at: engine.match(EVENT, at=at), lambda at: len(engine.publish([EVENT], at=at)[0]))


@pytest.mark.cluster
def test_a_client_and_a_shared_index():
    with Cluster(injected_clock=True) as cluster, cluster.client() as client:
        client.subscribe("x = 1", valid_until=END)
        with SharedIndex(cluster.data_dir) as index:
            check(
                lambda at: index.match(EVENT, at=at),
                lambda at: len(index.match_many([EVENT], at=at)[0]),
                lambda at: len(client.publish(EVENT, at=at)[0]),
                lambda at: len(client.publish(iter([EVENT]), at=at)[0]),
                lambda at: len(client.publish_soon(EVENT, at=at).result()[0]),
            )
