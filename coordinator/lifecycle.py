"""Runs a coordinator in the current process, restarting it after a restore."""

import contextlib
import gc
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.gateway_process import GatewayProcess
from pubsub_cluster.coordinator.maintenance.jobs import Job
from pubsub_cluster.coordinator.server import AGAIN, Coordinator
from pubsub_cluster.system.process import SHORT_SLICE_US, hold_reload, on_reload, on_stop, set_time_slice


def run_coordinator(
    config: ClusterConfig,
    on_ready: Callable[[dict[str, Any]], None] | None = None,
    parent_pid: int | None = None,
) -> int:
    """Run a cluster in this process until it is stopped; return the exit status.

    After a restore, the coordinator shuts down and a new one starts from the restored data. Parameters and
    errors are those of `Coordinator`.
    """
    set_time_slice(SHORT_SLICE_US)  # before there are any other threads
    hold_reload(config.http_cert is not None)
    if config.http is None:
        return _run(config, on_ready, parent_pid, None)
    with contextlib.closing(GatewayProcess(config, config.http)) as gateway:
        return _run(config, on_ready, parent_pid, gateway)


def _run(
    config: ClusterConfig,
    on_ready: Callable[[dict[str, Any]], None] | None,
    parent_pid: int | None,
    gateway: GatewayProcess | None,
) -> int:
    running: list[Coordinator] = []  # the present one
    is_stopped = False

    def stop() -> None:
        nonlocal is_stopped
        is_stopped = True
        for coordinator in running:
            coordinator.stop()

    on_stop(stop)  # install once, so that no old coordinator is kept alive and no signal is missed
    if gateway is not None and config.http_cert is not None:
        on_reload(gateway.reload_certificate)
    jobs: dict[int, Job] = {}
    while True:
        running = [Coordinator(config, on_ready, parent_pid, jobs, gateway)]
        if is_stopped:
            running[0].stop()
        status = running[0].run()
        if is_stopped:
            return 0
        if status != AGAIN:
            return status
        if running[0].was_ready:
            on_ready = None
        pool = running[0].parts.scheduler.pool_manager.pool
        config = replace(config, shards=pool.shards, replicas=pool.replica_count, suspend_queues=False)
        running = []
        gc.collect()  # reference cycles would keep the old segments mapped
