"""A cluster refuses the subscriptions that its matcher cannot hold, and goes on matching."""

import pytest

from pubsub_cluster import LimitError, PubSubError
from pubsub_cluster.papers.lesub.algorithms import gough
from pubsub_cluster.papers.topss.algorithms import association, predicate_table
from tests.simulation.cluster import SimulatedCluster


@pytest.mark.parametrize("entrance", ["many", "single", "set"])
@pytest.mark.parametrize("engine", ["gough", "byte-matrix-ordered", "bit-matrix", "list"])
def test_a_full_matcher_refuses_subscriptions_and_not_events(monkeypatch, engine, entrance):
    monkeypatch.setattr(gough.grow, "__defaults__", (500, 5_000))
    monkeypatch.setattr(gough.Gough.__init__, "__defaults__", (500, 5_000))
    monkeypatch.setattr(association, "BYTES_MAX", 200 if engine == "bit-matrix" else 1_600)
    monkeypatch.setattr(predicate_table, "BYTES_MAX", 500 if engine == "list" else 1 << 20)
    items = [{"id": f"r{n}", "expr": f"a{n} = 1"} for n in range(60)]
    event = {f"a{n}": 1 for n in range(60)}
    with SimulatedCluster(has_tuner=False, engine=engine) as cluster:
        client = cluster.client()
        client.subscribe("a0 = 1", id="first")
        with pytest.raises(PubSubError, match="is full") as refused:
            if entrance == "set":
                client.apply("rules", items)
            elif entrance == "many":
                client.subscribe_many(items)
            else:
                for item in items:
                    client.subscribe(item["expr"], id=item["id"])
        ids = [one.id for one in client.subscriptions()]
        assert sorted(client.publish(event, ids=True).ids_of(0)) == sorted(ids)
        assert (
            ids == ["first"]
            if entrance == "set"
            else isinstance(refused.value, LimitError) and 5 < len(ids) < 60
        )

        client.update("first", enabled=False)
        client.unsubscribe_many(ids[-3:])
        client.subscribe("a59 = 1", id="later")
        cluster.stop()
        cluster.start()
        assert sorted(client.publish(event, ids=True).ids_of(0)) == sorted([*ids[1:-3], "later"])
