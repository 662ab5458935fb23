"""A start that waits for the kernels does not time out while they are being compiled."""

from pubsub_cluster.base.progress import signs_of_life_to
from pubsub_cluster.coordinator.compilation import Compilation
from pubsub_cluster.workers.messages import Compiling
from tests.simulation.cluster import SimulatedCluster


def test_each_further_kernel_is_a_sign_of_life():
    signs, counts = [], []
    with SimulatedCluster(has_tuner=False) as cluster, signs_of_life_to(lambda: signs.append(None)):
        compilation, worker = Compilation(cluster.parts.scheduler), cluster.parts.scheduler.workers[0]
        for done in 1, 1, 2, 1, 2, 3:  # a worker that restarts must not keep the start waiting for ever
            worker.compiling = Compiling(done=done, total=50, note="", folder="", is_awaited=False)
            compilation.tick(0.0)
            counts.append(len(signs))
        worker.compiling = None
    assert counts == [1, 1, 2, 2, 2, 3]
