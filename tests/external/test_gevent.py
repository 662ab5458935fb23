"""Clients, engines and shared indexes that were made before gevent patched the process, and after."""

import subprocess
import sys

import pytest

from pubsub_cluster import Cluster

pytestmark = [pytest.mark.external, pytest.mark.cluster]
SCRIPT = """
import os, sys
import gevent.monkey

data_dir, order = sys.argv[1:]
if order == "patch first":
    gevent.monkey.patch_all()
from pubsub_cluster import Client, Engine, SharedIndex
from pubsub_cluster.embedded import table, upkeep

upkeep.BACKGROUND_ITEMS_MIN, table.DEAD_ROWS_MIN = 0, 30
client, index, engine = Client(data_dir), SharedIndex(data_dir), Engine()
engine.subscribe_many({"id": f"s{n}", "expr": f"n = {n}"} for n in range(100))
engine.rebuild()
if order == "fork and patch" and (child := os.fork()):  # as `gunicorn --preload` does
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
if order != "patch first":
    gevent.monkey.patch_all()

def work():
    for n in range(100):
        assert index.match({"n": n}) == ["all"]
        engine.update(f"s{n}", f"n = {n}")
        assert engine.match({"n": n}) == [f"s{n}"]
        client.send({"n": n})
        gevent.sleep(0)
    client.flush()

receive = gevent.spawn(client.queue_receive, "all", wait_s=60)  # it must yield
gevent.joinall([gevent.spawn(work) for _ in range(4)], raise_error=True)
assert receive.get()
client.close()
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as cluster, cluster.client() as client:
        client.subscribe("n >= 0", id="all")
        yield cluster


@pytest.mark.parametrize("order", ["patch first", "patch later", "fork and patch"])
def test_greenlets_share_a_client_an_engine_and_an_index(cluster, order):
    with cluster.client() as client:
        client.queue_delete("all")
        client.queue_put("all")
        subprocess.run([sys.executable, "-c", SCRIPT, cluster.data_dir, order], timeout=60, check=True)
        assert client.queue_get("all")["backlog"] == 400
