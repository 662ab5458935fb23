"""A publisher that is confined to one owner learns only of that owner's matches."""

import pytest

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from tests.simulation.cluster import SimulatedCluster

EVENTS = [{"x": 1}, {"x": 2}, {"x": 3}, {"x": 0}]


@pytest.fixture
def running():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


def token_for(cluster, name, tenant, owner):
    with cluster.client() as client:
        roles = ["publisher", "subscriber"]
        return client.account_add(f"{name}-{tenant}", roles=roles, tenant=tenant, owner=owner)["token"]


@pytest.mark.parametrize("tenant", [DEFAULT_TENANT, "acme"])
def test_replies_have_only_the_owners_matches(running, tenant):
    with (
        running.client(token=token_for(running, "all", tenant, None), publisher="p") as everyone,
        running.client(token=token_for(running, "ann", tenant, "ann"), publisher="p") as ann,
        running.client(token=token_for(running, "new", tenant, "new")) as newcomer,
    ):
        everyone.subscribe("x >= 1", id="bob-private", owner="bob")
        own = everyone.subscribe("x = 2", id="ann-own", owner="ann")
        with everyone.listen("bob", timeout_s=30) as inbox:
            for _ in range(2):  # the second reply comes from the cache
                matches = ann.publish(EVENTS, ids=True, batch_id="1")
                assert [matches.ids_of(idx) for idx in range(4)] == [[], ["ann-own"], [], []]
                assert matches.match_count == 1
            assert [next(inbox).event for _ in range(3)] == EVENTS[:3]
        assert ann.publish(EVENTS).handles.tolist() == [own.handle]
        assert ann.publish(EVENTS, answer="counts").counts.tolist() == [0, 1, 0, 0]
        assert ann.publish(EVENTS, answer="none").match_count == 1
        assert ann.dry_run(EVENTS).ids == ["ann-own"]
        assert newcomer.publish(EVENTS, ids=True).match_count == 0

        # Small batches of different senders are matched together.
        pending = [client.publish_soon([{"x": 2}]) for _ in range(50) for client in (ann, everyone)]
        assert [one.result().match_count for one in pending] == [1, 2] * 50

        assert everyone.publish(EVENTS, ids=True, batch_id="2").match_count == 4
        with pytest.raises(ProtocolError, match="already used"):
            ann.publish(EVENTS, ids=True, batch_id="2")
