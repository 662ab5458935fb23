"""The coordinator process: one poll loop for client requests, child processes and timers.

The loop runs in one thread, and the two commit threads (change log and outbox) report through its poller.
Every client waits during a *turn* of the loop, so the work of a turn must not grow with what is stored.
Whatever may take longer is a task of the `runner`. `components` constructs what the loop drives, and
`routing` picks each request's handler.

Read `run`, `serve_once`, `_on_page` and `carry_out` first, and then `coordinator.handlers.publish`.
"""

import logging
import math
import os
import time
from collections.abc import Callable, Collection
from typing import Any

from pubsub_cluster.base.errors import (
    error_from_dict,
)
from pubsub_cluster.coordinator.components import SOCKETS, Components, Transports
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.garbage import Collector
from pubsub_cluster.coordinator.gateway_process import GatewayProcess
from pubsub_cluster.coordinator.maintenance.jobs import Job
from pubsub_cluster.coordinator.maintenance.layout_import import prebuilt_layout
from pubsub_cluster.coordinator.routing import RequestRouter
from pubsub_cluster.coordinator.runner import TaskQueue
from pubsub_cluster.coordinator.scheduling import instructions as todo
from pubsub_cluster.coordinator.transport.backend import TUNER
from pubsub_cluster.coordinator.tuning.tuner_state import RESPAWN_DELAY_S
from pubsub_cluster.registry.index_cache import CacheRemovedError
from pubsub_cluster.shm.segments.owner import unlink_segment
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import event
from pubsub_cluster.system.memory import keep_memory
from pubsub_cluster.tuner import messages as tuner_wire
from pubsub_cluster.workers import messages as worker_wire

TICK_MS = 100  # the interval of periodic work
YIELD_MS = 1
"""The shortest poll while a commit thread has work. It needs the GIL for every statement. A poll that returns
at once takes the GIL back before the thread wakes, and restarts the interval after which it could insist.
"""
DRAIN_S_MAX = 5.0  # time allowed to finish accepted requests on stop
AGAIN = -1  # returned instead of an exit status to restart in this process
log = logging.getLogger("pubsub_cluster.coordinator")


class Coordinator:
    """One cluster's coordinator.

    Parameters
    ----------
    config : ClusterConfig
    on_ready : callable, optional
        Called once with the status when the first workers are ready.
    parent_pid : int, optional
        Stop when this process ends.
    jobs : dict of int to Job, optional
        Maintenance jobs carried over from before a restore.
    gateway : GatewayProcess, optional
        Watched, reported as ``http``, and stopped before this coordinator.
    transports : Transports, optional

    Raises
    ------
    StartError, StoreError
        The cluster cannot start here; nothing is left behind.
    """

    def __init__(
        self,
        config: ClusterConfig,
        on_ready: Callable[[dict[str, Any]], None] | None = None,
        parent_pid: int | None = None,
        jobs: dict[int, Job] | None = None,
        gateway: GatewayProcess | None = None,
        transports: Transports = SOCKETS,
    ) -> None:
        self._on_ready = on_ready
        self._parent_pid = parent_pid
        self.is_stopping = self._stop_asked = self._serving = False  # serving: the catalogue is complete
        self.was_ready = False
        self._timers_due_s = 0.0
        self._has_background = True  # there may be work to do between requests
        self.parts = Components(
            config, {} if jobs is None else jobs, gateway, self.carry_out, self.restart, transports
        )
        self._router = RequestRouter(self.parts, self.stop)
        self._collector = Collector(time.monotonic())

    def run(self) -> int:
        """Serve until stopped by a signal or a client; return the exit status, or `AGAIN`."""
        parts = self.parts
        keep_memory()
        self._log_start()
        try:
            self.start()
            while not self.is_stopping and self._parent_pid in (None, os.getppid()):
                self.serve_once()
            return self.drain()
        except CacheRemovedError:
            return AGAIN
        finally:
            parts.close()
            log.info("stopped after %.1f s", time.monotonic() - parts.started_s, extra=event("stopped"))

    def start(self) -> None:
        """Start the child processes, and recover the stored state."""
        parts = self.parts
        self.carry_out(parts.scheduler.start())
        parts.backend.spawn(TUNER, 0.0)
        self._spawn_due(time.monotonic())  # workers start up during recovery
        is_indexed = parts.building.resume(parts.maintenance.recover(self._serve_children))
        parts.skip_lost_changes()
        parts.store.start()
        self._read_ahead()
        parts.durable.start()
        parts.registry.details.on_pause = parts.durable.silence.note_pause  # not for the replayed changes
        if not is_indexed and (built := prebuilt_layout(parts.resources, parts.store, parts.registry)):
            parts.building.adopt(built, "layout folder", time.monotonic())
        parts.building.catalogue_changed()
        parts.announcer.start()
        self._serving = True
        self._work_in_background((), False, time.monotonic())
        self._follow_start(time.monotonic())

    def drain(self) -> int:
        """Answer the accepted requests before a stop; return what `run` does."""
        parts = self.parts
        log.info("stopping after the accepted requests are answered", extra=event("stopping"))
        parts.webhooks.stop()
        if parts.gateway is not None and (self._stop_asked or not self.is_stopping):
            parts.gateway.stop()  # its open requests still need answers
            while parts.gateway.is_running:
                self.serve_once()
        while parts.webhooks.pid is not None:  # it still reports outcomes
            self.serve_once()
        self._router.refuses_work = True
        drained_s = time.monotonic() + DRAIN_S_MAX
        while self._has_open_requests() and time.monotonic() < drained_s:
            self.serve_once()
        if not parts.publishing.idle:
            log.warning(
                "batches are still unanswered after %g s; their publishers must resend them", DRAIN_S_MAX
            )
        return AGAIN if parts.maintenance.exchange() and not self._stop_asked else 0

    def _has_open_requests(self) -> bool:
        parts = self.parts
        return not (parts.changes.idle and parts.publishing.idle) or bool(parts.runner.tenants())

    def _read_ahead(self) -> None:
        """Read now, or begin to, what a later request would have to read of the whole catalogue."""
        parts = self.parts
        parts.registry.count_by_tenant()
        # Queues with a key or a cooldown need the summaries soon.
        steps = parts.summaries.read_all(
            parts.maintenance.snapshot_version, lambda: any(parts.durable.outbox.queues.filtering())
        )
        if parts.accounts.subscription_quotas.applies_to_any:  # the first change needs all sizes
            for _ in steps:
                if not self._serve_children():
                    break
        parts.runner.start(TaskQueue("summaries"), steps)

    def _log_start(self) -> None:
        parts = self.parts
        config, endpoints = parts.config, parts.resources.client_endpoints
        fields = {name: getattr(config, name) for name in ("data_dir", "shards", "replicas", "engine")}
        settings = " ".join(f"{name}={value}" for name, value in fields.items())
        log.info("starting: %s", settings, extra=event("starting", **fields))
        log.info("listening on %s", ", ".join(endpoints), extra=event("listening", endpoints=endpoints))

    def serve_once(self) -> None:
        """Wait for something to do, and do it. Publishing and consuming cost no look at other components."""
        parts, router = self.parts, self._router
        backend, frontend, durable, turn = parts.backend, parts.frontend, parts.durable, parts.turn
        now_s, has_queues = time.monotonic(), durable.active
        ready = backend.poll(self._wait_ms(now_s) if self._has_background or has_queues else TICK_MS, now_s)
        now_s, others = time.monotonic(), len(ready)
        turn.begin(now_s)
        parts.runner.begin_turn(now_s)
        if backend.socket in ready:  # before deaths, so that a finished task is rarely run again
            others -= 1
            for child, body in backend.receive():
                self._on_child(child, body, now_s)
                turn.did("matches" if child is not None else "index")
        # The local socket comes last, because its requests can close the TCP socket.
        for socket in frontend.sockets[::-1]:
            if socket in ready:
                others -= 1
                for identity, message in frontend.receive(socket):
                    router.handle(identity, message, now_s)
                    turn.did(getattr(message, "op", "malformed"))
        if others and durable.wake_fd in ready:
            others -= 1
            durable.poll()
            turn.did("queues")
            self._has_background |= self._has_begun_work()
        # The end of a linger cuts the poll short on every beat, which says nothing about the timers.
        is_timer_due = now_s >= self._timers_due_s or not (ready or parts.publishing.linger.is_holding)
        parts.publishing.place_waiting(now_s)
        turn.did("publish")
        if others or is_timer_due or self._has_background or router.may_have_started_work or parts.runner:
            self._work_in_background(ready, is_timer_due, now_s)
        elif has_queues and durable.work(now_s):
            turn.did("queues")
            self._has_background = self._has_begun_work()
        turn.end()

    def _has_begun_work(self) -> bool:
        return bool(self.parts.runner) or not self.parts.changes.idle

    def _work_in_background(self, ready: Collection[object], is_timer_due: bool, now_s: float) -> None:
        parts = self.parts
        changes, durable, turn = parts.changes, parts.durable, parts.turn
        for child in parts.backend.ended(ready):
            self._on_death(child, now_s)
            turn.did("restart")
        if is_woken := parts.store.wake_fd in ready:
            changes.hear()
        if changes.is_due(now_s, len(ready) > is_woken):  # at most one slice per turn, to bound latency
            if changes.reported and changes.committed():
                parts.building.catalogue_changed()
            else:
                changes.work()
        if (registry := parts.registry).is_holding and parts.publishing.has_publishers(now_s):
            self.carry_out(parts.scheduler.index_ahead(registry.catalogue.written_rows, registry.version))
        turn.did("changes")
        if any(socket in ready for socket in parts.multicast.sockets):
            parts.multicast.hear()
        durable.work(now_s)
        turn.did("queues")
        parts.runner.work()
        parts.publishing.send_replies()
        if is_timer_due:
            self._timers_due_s = now_s + TICK_MS / 1_000
            self._run_timers(now_s)
        if is_timer_due or registry.is_holding:
            self._collector.collect(now_s)
            turn.did("timers")
        parts.publishing.place_waiting(now_s)
        turn.did("publish")
        parts.backend.watch(
            [*parts.frontend.sockets, parts.store.wake_fd, durable.wake_fd, *parts.multicast.sockets]
        )
        self._router.may_have_started_work = False
        self._has_background = self._has_begun_work()

    def _wait_ms(self, now_s: float) -> int:
        """Return the poll timeout: the time until background work is due."""
        parts = self.parts
        wait_s = min(TICK_MS / 1_000, parts.durable.wait_s(now_s), parts.publishing.linger.wait_s(now_s))
        if self._has_background:
            wait_s = min(wait_s, parts.changes.wait_s(now_s), parts.runner.wait_s(now_s))
        if (wait_ms := math.ceil(1_000 * wait_s)) >= YIELD_MS:
            return wait_ms
        # A bulk load always has a commit under way, and waits by itself when too many are.
        is_committing = parts.durable.uses_thread or (parts.store.uses_thread and not parts.changes.busy)
        return YIELD_MS if is_committing else wait_ms

    def _serve_children(self) -> bool:
        """Serve only child processes during recovery; return False to stop."""
        backend, now_s = self.parts.backend, time.monotonic()
        ready = backend.poll(0, now_s)
        if backend.socket in ready:
            for child, body in backend.receive():
                self._on_child(child, body, now_s)
        for child in backend.ended(ready):
            self._on_death(child, now_s)
        self._spawn_due(now_s)
        return not self.is_stopping

    def _spawn_due(self, now_s: float) -> None:
        for worker_idx in self.parts.backend.spawn_due(now_s):
            self.parts.scheduler.worker_spawned(worker_idx, now_s)

    def _run_timers(self, now_s: float) -> None:
        """Run periodic work."""
        parts = self.parts
        parts.ledger.tick(now_s)
        parts.building.epochs.tidy_up()
        parts.load.tick(now_s)
        task_of = parts.resources.task_of
        in_upkeep = [idx for idx in parts.scheduler.workers if task_of(idx) == worker_wire.UPKEEP_TASK]
        self.carry_out(parts.scheduler.tick(now_s, in_upkeep))
        if not parts.publishing.is_in_use(now_s):
            rows = parts.registry.catalogue.counts().rows
            self.carry_out(parts.scheduler.catch_up(rows, parts.registry.version))
        self._follow_start(now_s)  # a resize may have removed the last worker that was starting
        parts.delivery.tick(now_s)
        parts.durable.tick(now_s)
        parts.queue_handler.tick()
        parts.webhook_feed.tick(now_s)
        parts.webhooks.tick(now_s)
        parts.watchdog.tick(now_s)
        parts.incidents.tick(now_s)
        parts.retained.tick(now_s)
        parts.announcer.tick(now_s)
        parts.reader_reports.tick(now_s)
        self._spawn_due(now_s)
        parts.building.fold(parts.batches.clock, now_s)
        parts.building.form_groups(now_s)
        parts.maintenance.tick(now_s)
        parts.refusals.tick(now_s)
        parts.commands.tick(now_s)
        parts.batches.clock.warn_if_ahead()
        parts.activity.tick()
        parts.access.audit.tick(now_s)
        parts.resources.keep_files()

    def stop(self) -> None:
        """Finish accepted requests, then exit."""
        self.is_stopping = self._stop_asked = True

    def restart(self) -> None:
        """Finish accepted requests, then restart in this process."""
        self.is_stopping = True

    @fault_point("child.message")
    def _on_child(self, worker_idx: int | None, body: bytes, now_s: float) -> None:
        parts = self.parts
        if worker_idx is None:
            parts.tuner.heard_at_s = now_s
            parts.building.on_tuner_message(tuner_wire.decode_from_tuner(body), now_s)
        elif type(message := worker_wire.decode_from_worker(body)) is worker_wire.Page:
            self.carry_out(self._on_page(worker_idx, message, now_s))
            return
        else:
            parts.scheduler.worker_heard(worker_idx, now_s)
            self.carry_out(self._on_worker(worker_idx, message, now_s))
        self._has_background = True

    def _on_worker(
        self, worker_idx: int, message: worker_wire.FromWorker, now_s: float
    ) -> list[todo.Instruction]:
        parts = self.parts
        match message:
            case worker_wire.Scanned(task_id, is_shared):
                return parts.scheduler.task_scanned(worker_idx, task_id, is_shared, now_s)
            case worker_wire.Hello():
                parts.backend.pinned[worker_idx] = message.pinned_cpu
                worker = parts.scheduler.workers[worker_idx]
                setup = parts.resources.worker_setup(worker, parts.registry.schema)
                return parts.scheduler.worker_hello(worker_idx, setup, now_s)
            case worker_wire.Ready():
                self.carry_out(parts.scheduler.worker_ready(worker_idx, now_s))
                self._follow_start(now_s)
            case worker_wire.Compiling():
                parts.scheduler.worker_compiling(worker_idx, message, now_s)
                self._follow_start(now_s)
            case worker_wire.LayoutAttached(generation, lookups):
                parts.layouts.attached(generation, lookups)
                return parts.scheduler.layout_attached(worker_idx, generation, now_s)
            case worker_wire.LayoutRefused(generation, error):
                log.error("worker %d cannot map generation %d: %s", worker_idx, generation, error)
                given_up = parts.building.refused(generation, error, now_s)
                return given_up + parts.scheduler.layout_refused(worker_idx, generation, now_s)
            case worker_wire.Indexed():
                parts.scheduler.workers[worker_idx].is_indexing = False
            case worker_wire.TaskFailed(task_id, error):
                return parts.scheduler.task_failed(worker_idx, task_id, error_from_dict(error), now_s)
            case worker_wire.TaskParked(task_id):
                return parts.scheduler.task_parked(worker_idx, task_id, now_s)
            case worker_wire.TaskReady(task_id):
                return parts.scheduler.task_ready(worker_idx, task_id, now_s)
            case worker_wire.Observed():
                parts.layouts.observed(parts.scheduler.workers[worker_idx].shard_idx, message)
                parts.tuner.observed(parts.layouts.cost_ratio(parts.tuner.summary), now_s)
                return []
            case worker_wire.Costs():
                parts.costliest.reported(worker_idx, message)
        return []  # a heartbeat or a report

    @fault_point("page.read")
    def _on_page(self, worker_idx: int, page: worker_wire.Page, now_s: float) -> list[todo.Instruction]:
        parts = self.parts
        run = parts.scheduler.run_of(worker_idx, page.task_id)
        if run is None:
            return []
        if page.base_us or page.delta_us:
            parts.tuner.policy.measured(page.base_us, page.delta_us)
        if page.refused:
            parts.batches.open[run.batch_no].refused = page.refused
        content = parts.resources.results[worker_idx].read_page(run.slot_idx, page.size_bytes)
        return parts.scheduler.page_read(worker_idx, run, content, page.more, now_s)

    def _on_death(self, worker_idx: int | None, now_s: float) -> None:
        parts = self.parts
        if worker_idx is not None:
            if not parts.scheduler.workers[worker_idx].dismissed:
                log.warning(
                    "worker %d died; restarting it",
                    worker_idx,
                    extra=event("restarting", child=f"worker {worker_idx}"),
                )
                parts.resources.count.add("worker_restarts", 1)
                parts.activity.mark("restart", worker=worker_idx)
                parts.resources.check_segments()
            self.carry_out(
                parts.scheduler.worker_died(worker_idx, parts.resources.task_of(worker_idx), now_s)
            )
            return
        log.warning("the tuner died; restarting it", extra=event("restarting", child="tuner"))
        parts.resources.count.add("tuner_restarts", 1)
        parts.groups.died(now_s)
        chunk_idx = parts.tuner.died(now_s)
        if chunk_idx is not None:
            parts.resources.slab.release(chunk_idx)
        parts.backend.spawn(TUNER, now_s + RESPAWN_DELAY_S)

    def carry_out(self, instructions: list[todo.Instruction]) -> None:
        """Execute the scheduler's instructions."""
        parts = self.parts
        for instruction in instructions:
            match instruction:
                case todo.SendWorker():  # without sub-patterns, which are slow
                    parts.backend.send_worker(instruction.worker_idx, instruction.message)
                case todo.BatchDone() if instruction.batch_no in parts.clear_when.running:
                    parts.clear_when.running[instruction.batch_no] = instruction.result
                case todo.BatchDone():
                    parts.publishing.done(instruction.batch_no, instruction.result)
                case todo.SpawnWorker(worker_idx, delay_s, low_priority):
                    place = parts.scheduler.workers[worker_idx].place
                    parts.backend.spawn(worker_idx, time.monotonic() + delay_s, low_priority, place)
                case todo.KillWorker(worker_idx):
                    if parts.scheduler.workers[worker_idx].dismissed:  # routine
                        parts.backend.kill(worker_idx)
                    else:
                        parts.watchdog.kill(f"worker {worker_idx}", parts.backend.pid(worker_idx))
                case todo.WorkerGone(worker_idx):
                    parts.backend.forget(worker_idx)
                    parts.resources.release_worker_slot(worker_idx)
                case todo.Resized(shards, replicas):
                    extra = event("resized", shards=shards, replicas=replicas)
                    log.info("resized to %d shards x %d replicas", shards, replicas, extra=extra)
                    parts.layouts.forget_observed()
                case todo.BatchRefused(batch_no, error) if batch_no in parts.clear_when.running:
                    parts.clear_when.running[batch_no] = error
                case todo.BatchRefused(batch_no, error):
                    parts.publishing.refused(batch_no, error)
                case todo.BatchDivided(batch_no):
                    parts.publishing.divided(batch_no)
                case todo.GenerationPublished(generation):
                    parts.announcer.announce()
                    parts.building.published(generation)
                    parts.activity.mark("swap", generation=generation)
                case todo.UnlinkSegment(segment):
                    unlink_segment(segment)
                    parts.building.unlinked(segment)

    def _follow_start(self, now_s: float) -> None:
        """Attend to workers that compile, and report once that the cluster is ready."""
        parts = self.parts
        if not self._serving:
            return
        self.carry_out(parts.compilation.tick(now_s))
        if self.was_ready or not parts.scheduler.pool_manager.has_started:
            return
        self.was_ready = parts.durable.has_started = True
        parts.maintenance.cluster_is_ready()
        count, seconds = parts.registry.live_count, time.monotonic() - parts.started_s
        log.info(
            "ready after %.1f s: subscriptions=%d", seconds, count, extra=event("ready", subscriptions=count)
        )
        if self._on_ready is not None:
            self._on_ready(parts.status())
