"""The longest recent turn of the coordinator's loop."""

from random import Random

from pubsub_cluster.cli.cluster.status_summary import summary
from pubsub_cluster.coordinator.activity import turns
from pubsub_cluster.gateway.prometheus import exposition
from pubsub_cluster.health.status import RECENT_S
from tests.simulation.cluster import SimulatedCluster


def test_the_longest_turn_of_a_minute_is_reported_with_its_longest_step(monkeypatch):
    rng, timer, now_s, history = Random(1), turns.TurnTimer(), 0.0, []
    monkeypatch.setattr(turns.time, "monotonic", lambda: now_s)
    for _ in range(1_500):
        now_s += rng.random() / 2
        timer.begin(now_s)
        steps = {name: rng.random() ** 60 * 3 + rng.random() / 100 for name in "abc"}
        for name, step_s in steps.items():
            now_s += step_s
            timer.did(name)
        timer.end()
        history.append((round(sum(steps.values()), 6), max(steps, key=steps.get), now_s))
        found = timer.status()
        assert found["seconds"] >= max(one[0] for one in history if one[2] > now_s - RECENT_S + 1)
        assert (found["seconds"], found["cause"]) in [
            one[:2] for one in history if one[2] > now_s - RECENT_S - 1
        ]
    assert timer.long_count == sum(one[0] >= turns.LONG_S for one in history) > 0


def test_status_and_metrics_show_it():
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        client.subscribe("n = 1")
        status = client.status()
    turn = status["longest_turn"]
    assert turn["seconds"] > 0
    assert f"ms in the last minute ({turn['cause']})" in summary(status)
    assert f'longest_turn_seconds{{cause="{turn["cause"]}"}}' in exposition(status)
