"""A coordinator that is killed during `apply` restarts with the old set or the new one."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.system.fault_points import VARIABLE
from tests.support.clusters import WAIT_S_MAX, wait_until

SIZE = 2_500  # several rows of the change log
IS_COMMITTED = {
    "before.store.write": False,
    "after.store.insert": False,
    "after.store.write": True,
    "before.catalogue.append": True,  # the removals are applied, and the additions are not
}


def generation(number):
    return [{"id": f"r{n}", "expr": f"g = {number}"} for n in range(number * 500, number * 500 + SIZE)]


@pytest.mark.cluster
def test_a_kill_leaves_one_whole_set_and_the_call_finishes_after_the_restart(
    tmp_data_dir, tmp_path, monkeypatch
):
    monkeypatch.setenv(VARIABLE, str(tmp_path))

    def apply(number, timeout_s):
        with cluster.client(timeout_s=timeout_s) as client:
            return client.apply("s", generation(number), allow_empty=True)

    def restart_after(point):
        wait_until(lambda: not (tmp_path / point).exists(), f"a kill at {point}")
        cluster.kill()

    def held():
        with cluster.client(timeout_s=WAIT_S_MAX) as client:
            counts = client.publish([{"g": g} for g in range(8)], answer="counts").counts.tolist()
            assert sorted(counts) == [0] * 7 + [SIZE]
            assert not client.apply("s", generation(counts.index(SIZE)))
            return counts.index(SIZE)

    monkeypatch.setattr("pubsub_cluster.client.operations.sets.WAIT_S_PER_CHANGE", 0)
    with Cluster(tmp_data_dir, pin=False) as cluster, ThreadPoolExecutor(1) as pool:
        apply(before := 0, WAIT_S_MAX)
        for number, (point, is_committed) in enumerate(IS_COMMITTED.items(), 1):
            (tmp_path / point).touch()
            while (tmp_path / point).exists():  # a busy machine may time out before the request is sent
                with contextlib.suppress(ClusterError):
                    apply(number, 0.5)
            restart_after(point)
            cluster.start()
            before = number if is_committed else before
            assert held() == before
        for number, point in enumerate(("after.store.insert", "after.store.write"), 5):
            (tmp_path / point).touch()
            call = pool.submit(apply, number, WAIT_S_MAX)
            restart_after(point)
            cluster.start()
            assert call.result().removed and held() == number
