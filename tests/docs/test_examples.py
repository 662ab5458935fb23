"""The programs in examples/ run unchanged and give the documented results."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.protocol.paths import client_endpoint

pytestmark = pytest.mark.cluster
EXAMPLES = Path(__file__).parents[2] / "examples"


def output_of(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_subscribers_and_publisher_example_runs() -> None:
    text = output_of(sys.executable, str(EXAMPLES / "stock.py"))
    published = [int(found) for found in re.findall(r"published, (\d+) match", text)]
    ann, bob = (re.findall(rf"^{owner} hears of (.+)$", text, re.MULTILINE) for owner in ("ann", "bob"))
    assert len(published) == 40
    assert len(ann) + len(bob) == sum(published) and ann and bob
    assert all("'ACME'" in event for event in ann)


def test_the_marketplace_sends_each_user_one_current_mail() -> None:
    assert output_of(sys.executable, str(EXAMPLES / "marketplace.py")).splitlines() == [
        "Day 1",
        "  daily to ann: edited at 840, reduced at 880",
        "Day 2",
        "  instant to ann: new at 920",
    ]


def test_client_example_in_another_language_runs() -> None:
    node = shutil.which("node")
    if node is None:
        pytest.skip("Node is not installed")
    with Cluster() as cluster:
        path = client_endpoint(cluster.data_dir).removeprefix("ipc://")
        first, second = output_of(node, str(EXAMPLES / "client.mjs"), path).splitlines()
        assert first == "matches: 1"
        assert second.startswith('nora hears of {"name":"ACME","price":85.5} [')
        with cluster.client() as client:
            assert [one.expression for one in client.subscriptions()] == ["name = 'ACME' AND price < 90"]


def test_event_router_example_runs() -> None:
    lines = output_of(sys.executable, str(EXAMPLES / "event_router.py")).splitlines()
    assert sorted(lines[:-3]) == [
        "billing answers order-2 with 204",
        "billing answers order-2 with 503",
        "pager answers check-2 with 503",
        "pager answers check-2 with 503",
        "warehouse answers order-1 with 204",
        "warehouse answers order-2 with 204",
    ]
    assert lines[-3:] == [
        "dead letter: check-2 after 2 attempts, HTTP 503",
        "replaying the dead letters",
        "pager answers check-2 with 204",
    ]
