"""A worker leaves a batch with very many matches to a fork, and goes on serving other publishers."""

import contextlib
import fcntl
from pathlib import Path

import numpy as np
import psutil
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.papers.bench.cluster_level import index_for_timing
from tests.support.clusters import wait_until

RULE_COUNT = 200  # too few for an index, unless one is asked for
LARGE_BATCH = [{"n": 150 + n % 100} for n in range(12_000)]


@contextlib.contextmanager
def large_batches_held(worker):
    # Beside the output that pytest captures, the lock is the only empty file without a name.
    files = {one: one.stat() for one in Path(f"/proc/{worker.pid}/fd").iterdir() if int(one.name) > 2}
    (lock,) = [
        one for one, status in files.items() if one.is_file() and not (status.st_nlink or status.st_size)
    ]
    with lock.open("wb") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        yield


def is_working(cluster, tenant):
    with cluster.client(tenant=tenant) as client:
        client.sets()
        hello = client._session.connection.hello
        assert not hello["compiling"]
        return hello["working"]


@pytest.mark.long
def test_others_are_served_while_the_shards_of_a_large_batch_are_merged():
    events = LARGE_BATCH[:8_000]  # too few matches to be a large batch in one shard
    with (
        Cluster(shards=2, replicas=1) as cluster,
        cluster.client(tenant="loud", timeout_s=120) as loud,
        cluster.client(timeout_s=120) as quiet,
    ):
        loud.subscribe_many({"id": f"s{n}", "expr": f"n >= {n}"} for n in range(RULE_COUNT))
        quiet.publish([{"n": 1}])
        workers = list(map(psutil.Process, cluster.pids()["workers"]))
        with large_batches_held(workers[0]), large_batches_held(workers[1]):
            pending = loud.publish_soon(events, ids=True)
            wait_until(lambda: any(one.children() for one in workers), "the merge is parked")
            assert quiet.publish([{"n": 1}]).match_count == 0
        found = pending.result()
        assert found.counts.tolist() == [min(one["n"] + 1, RULE_COUNT) for one in events]
        assert found.ids_of(7_900) == [f"s{n}" for n in range(151)]


@pytest.mark.long
@pytest.mark.parametrize("is_indexed", [False, True])
def test_others_are_served_while_a_large_batch_is_matched(is_indexed):
    with (
        Cluster(shards=1, replicas=1, batch_deadline_s=0.1) as cluster,
        cluster.client(tenant="loud", timeout_s=120) as loud,
        cluster.client(timeout_s=120) as quiet,
    ):
        loud.subscribe_many({"id": f"s{n}", "expr": f"n >= {n}"} for n in range(RULE_COUNT))
        if is_indexed:
            loud.publish(LARGE_BATCH[:100])
            index_for_timing(quiet)
        alone = loud.publish(LARGE_BATCH, ids=True)  # the worker's buffers are large from now on
        assert alone.counts.tolist() == [min(one["n"] + 1, RULE_COUNT) for one in LARGE_BATCH]
        quiet.publish([{"n": 1}])
        worker = psutil.Process(cluster.pids()["workers"][0])
        with large_batches_held(worker):
            pending = [loud.publish_soon(LARGE_BATCH, ids=True) for _ in range(2)]
            wait_until(lambda: len(worker.children()) == 2, "both large batches are parked")
            assert quiet.publish([{"n": 1}]).match_count == 0
            assert is_working(cluster, "loud") and not is_working(cluster, "other")
        for found in (one.result() for one in pending):
            assert np.array_equal(found.handles, alone.handles)
            assert found.ids_of(len(LARGE_BATCH) - 1) == alone.ids_of(len(LARGE_BATCH) - 1)
        assert not worker.children() and not is_working(cluster, "loud")
