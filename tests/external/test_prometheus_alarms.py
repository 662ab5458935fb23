"""With `event_time`, an alarm is open at exactly the readings at which Prometheus' ``for`` fires."""

import json
import random
import shutil
import subprocess

import pytest

from pubsub_cluster import Cluster
from tests.support.queue_items import drain

pytestmark = [pytest.mark.external, pytest.mark.cluster]
START_S, STEP_S, HOLD_S, ROOMS, STEPS = 1_600_000_000, 300, 1_800, 4, 144


@pytest.mark.parametrize("batch_size", [1, 12 * ROOMS, STEPS * ROOMS], ids=["singly", "hourly", "at once"])
def test_generated_series_give_the_alarms_of_promtool(tmp_path, batch_size):
    assert shutil.which("promtool"), "install Prometheus (sudo apt-get install prometheus)"
    draw = random.Random(1)
    series = [draw.choices([9, 8, 4], [12, 1, 1], k=STEPS) for _ in range(ROOMS)]
    readings = [
        {"room": room, "time": START_S + STEP_S * step, "celsius": series[room][step]}
        for step in range(STEPS)
        for room in range(ROOMS)
    ]
    with Cluster() as cluster, cluster.client() as client:
        client.queue_put(
            "q", key="room", order_by="time", event_time=True, hold_s=HOLD_S, notify_cleared=True
        )
        client.subscribe("celsius > 8", owner="duty")
        for first in range(0, len(readings), batch_size):
            client.publish(readings[first : first + batch_size])
        told = drain(client, "q")
    assert len(told) > 30

    def open_at(time_s):
        states = {one.event["room"]: one.state for one in told if one.event["time"] <= START_S + time_s}
        return [{"exp_labels": {"room": str(room)}} for room, state in states.items() if state == "matched"]

    rule = {"alert": "Warm", "expr": "celsius > 8", "for": f"{HOLD_S}s"}
    test = {
        "interval": f"{STEP_S}s",
        "input_series": [
            {"series": f'celsius{{room="{room}"}}', "values": " ".join(map(str, values))}
            for room, values in enumerate(series)
        ],
        "alert_rule_test": [
            {"eval_time": f"{time_s}s", "alertname": "Warm", "exp_alerts": open_at(time_s)}
            for time_s in range(0, STEPS * STEP_S, STEP_S)
        ],
    }
    (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "rooms", "rules": [rule]}]}))
    tests = {"rule_files": ["rules.yml"], "evaluation_interval": f"{STEP_S}s", "tests": [test]}
    (tmp_path / "tests.yml").write_text(json.dumps(tests))
    subprocess.run(["promtool", "test", "rules", "tests.yml"], cwd=tmp_path, check=True, timeout=120)
