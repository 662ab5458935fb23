"""Ordinary Python values are accepted, and a type checker agrees with the calls."""

import re
import subprocess
import sys
from datetime import time
from pathlib import Path
from uuid import uuid4
from zoneinfo import ZoneInfo

import pytest

import pubsub_cluster
from pubsub_cluster import CallerError, Condition, attr
from tests.simulation.cluster import SimulatedCluster

PROGRAM = """
import datetime, uuid, zoneinfo
from pubsub_cluster import Client, Condition, Engine, attr
from pubsub_cluster import Clinet  # wrong
from pubsub_cluster.client import AsyncClinet  # wrong
rule: Condition = attr("a") > 1
client = Client()
client.subscribe(rule, id=7, owner=uuid.uuid4(), queue=["a", "b"])
client.unsubscribe_many([7])
Engine().subscribe(rule, id=7, owner=42, queue="a")
client.queue_put("q", digest_at=datetime.time(8), time_zone=zoneinfo.ZoneInfo("UTC"), include="expr")
client.queue_put("q", key=attr("id"), watch=["a", attr("b")], notify_new=True, owners=7)
client.queue_put("q", notify_nwe=True)  # wrong
"""


@pytest.fixture
def client():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster.client()


def test_settings_take_python_values(client):
    owner = uuid4()
    given = {"digest_at": time(8), "time_zone": ZoneInfo("Europe/Berlin"), "include": "expr", "owners": owner}
    given |= {"key": attr("id"), "order_by": attr("v"), "watch": [attr("a"), "b"]}
    expected = ["08:00:00", "Europe/Berlin", ["expr"], [str(owner)], "id", "v", ["a", "b"]]
    client.queue_put("put", **given)
    client.apply("s", [], queues={"applied": given})
    for name in ("put", "applied"):
        assert list(map(client.queue_get(name).get, given)) == expected
    with pytest.raises(CallerError, match="`key` cannot"):
        client.queue_put("q", key=attr("items")[0])


def test_calls_take_integer_names(client):
    rule = attr("a") > 1
    assert isinstance(rule, Condition)
    client.subscribe(rule, id=7, owner=42)
    with client.listen(42, timeout_s=5) as listener:
        client.publish({"a": 2})
        assert next(listener).owner == "42"
    client.update(7, enabled=False)
    assert client.describe(7)["id"] == next(client.subscriptions(owner=42)).id == "7"
    assert not client.explain(7, {"a": 2})
    client.unsubscribe(7)
    client.apply("s", [{"id": 8, "expr": rule}], owner=42)
    assert client.erase_owner(42)["subscriptions"] == 1


@pytest.mark.long
def test_bytes_are_no_list_of_owners(client):
    with pytest.raises(CallerError, match="`owners`"):
        client.queue_put("q", owners=b"ann")


@pytest.mark.parametrize("kind", [pubsub_cluster.Client, pubsub_cluster.AsyncClient])
@pytest.mark.parametrize("timeout_s", ["5", None, float("nan"), 0, -1])
def test_a_timeout_that_cannot_work_is_refused(tmp_path, kind, timeout_s):
    with pytest.raises(CallerError, match="`timeout_s`"):
        kind(tmp_path, timeout_s=timeout_s)


@pytest.mark.parametrize("value", [float("inf"), float("nan")])
def test_a_setting_must_be_finite(tmp_path, value):
    with pytest.raises(pubsub_cluster.StartError, match="`retained_age_s` must be finite"):
        pubsub_cluster.Cluster(tmp_path, retained_age_s=value)


def test_a_type_checker_refuses_only_the_mistakes(tmp_path):
    pytest.importorskip("mypy")
    line = [
        sys.executable,
        "-m",
        "mypy",
        "--config-file=",
        "--follow-imports=silent",
        "--cache-dir",
        tmp_path,
    ]
    root = Path(pubsub_cluster.__file__).parents[1]
    done = subprocess.run(
        [*line, "--strict", "-c", PROGRAM], capture_output=True, text=True, cwd=root, check=False
    )
    wrong = [str(number) for number, text in enumerate(PROGRAM.split("\n"), 1) if text.endswith("# wrong")]
    assert re.findall(r"^<string>:(\d+): error", done.stdout, re.MULTILINE) == wrong, (
        done.stdout + done.stderr
    )
