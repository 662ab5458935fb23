"""A Boolean option that is given as text means what the text says."""

import pytest

from pubsub_cluster import CallerError, Cluster, DuplicateIdError, Engine
from pubsub_cluster.base.flags import flag
from tests.simulation.cluster import SimulatedCluster


@pytest.mark.parametrize("name", ["suspend_queues", "pin", "injected_clock"])
@pytest.mark.filterwarnings("error")
def test_settings_of_a_cluster(name, tmp_path):
    meanings = {
        False: [False, 0, "false", "False", "0", "no", "OFF"],
        True: [True, 1, "true", "yes"],
    }
    for meant, values in meanings.items():
        assert all(getattr(Cluster(tmp_path, **{name: one}).config, name) is meant for one in values)
    unset = None if name == "suspend_queues" else False
    assert all(getattr(Cluster(tmp_path, **{name: one}).config, name) is unset for one in (None, ""))


def test_other_text_is_refused():
    with pytest.raises(CallerError, match="`pin` is neither true nor false"):
        flag("pin", "always")


def test_options_of_an_engine():
    engine = Engine(injected_clock="false")
    engine.subscribe("x = 1", id="a")
    with pytest.raises(DuplicateIdError):
        engine.subscribe("x = 2", id="a", replace="false")
    with pytest.raises(CallerError, match="system's clock"):
        engine.match({"x": 1}, at=1)


def test_false_as_text_destroys_nothing():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        client = cluster.client()
        client.queue_put("q")
        client.apply("rules", [{"id": "a", "expr": "x = 1", "owner": "ann"}])
        client.publish({"x": 1})
        with pytest.raises(CallerError):
            client.apply("rules", [], allow_empty="false")
        with pytest.raises(DuplicateIdError):
            client.subscribe("x = 2", id="a", owner="ann", replace="false")
        client.unsubscribe_owner("ann", discard="false")
        assert client.queue_get("q")["backlog"] == 1
