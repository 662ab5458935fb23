"""The coordinator process: one poll loop for client requests, child processes and timers.

`Coordinator` wires the components together, routes each message to its handler and carries out the
scheduler's instructions. It runs in one thread; the two commit threads (change log and outbox) report through
its poller. `config` is fixed at start: the current schema, with extensions, is `registry.schema`.

Reading order: `run`, `_handle`, `_on_worker`, `carry_out`; then `coordinator.handlers.publish`."""

from __future__ import annotations

import contextlib
import gc
import logging
import math
import os
import time
from collections.abc import Callable, Iterator
from typing import Any

from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.control import AccessControl
from pubsub_cluster.coordinator.access.quotas import PublishQuotas, SubscriptionQuotas
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.activity.recorder import ActivityRecorder
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.delivery.dispatcher import Dispatcher
from pubsub_cluster.coordinator.delivery.durable.outbox import OutboxQuotas
from pubsub_cluster.coordinator.delivery.durable.outbox_store import OutboxStore
from pubsub_cluster.coordinator.delivery.durable.service import DurableService
from pubsub_cluster.coordinator.delivery.multicast.groups import GroupManager
from pubsub_cluster.coordinator.delivery.multicast.sender import Multicast
from pubsub_cluster.coordinator.events.batches import BatchService
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.gateway_process import GatewayProcess
from pubsub_cluster.coordinator.handlers.accounts import AccountHandler
from pubsub_cluster.coordinator.handlers.describe import describe, list_page
from pubsub_cluster.coordinator.handlers.listen import ListenHandler
from pubsub_cluster.coordinator.handlers.publish import PublishHandler
from pubsub_cluster.coordinator.handlers.resize import resize
from pubsub_cluster.coordinator.handlers.schema import SchemaHandler
from pubsub_cluster.coordinator.handlers.search import search
from pubsub_cluster.coordinator.handlers.stats import stats
from pubsub_cluster.coordinator.handlers.status import greeting, matching_status
from pubsub_cluster.coordinator.handlers.subscribe import ChangeHandler
from pubsub_cluster.coordinator.handlers.tune import TuneHandler
from pubsub_cluster.coordinator.incidents import Incidents
from pubsub_cluster.coordinator.maintenance.jobs import Job, MaintenanceService
from pubsub_cluster.coordinator.maintenance.layout_import import open_store, prebuilt_layout
from pubsub_cluster.coordinator.notifications.match_counters import MatchCounters
from pubsub_cluster.coordinator.notifications.shard_merge import ShardPage
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.scheduling import instructions as todo
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.storage.clock import Clock
from pubsub_cluster.coordinator.storage.schema_store import with_stored_schema
from pubsub_cluster.coordinator.subscriptions.compiler import Compiler
from pubsub_cluster.coordinator.subscriptions.engine_support import limits_of, needs_layout_engine, reader_of
from pubsub_cluster.coordinator.subscriptions.registry import Registry
from pubsub_cluster.coordinator.transport.backend import TUNER, Backend
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.coordinator.transport.refusal_log import RefusalLog
from pubsub_cluster.coordinator.transport.reply_cache import Reply, ReplyCache, defect
from pubsub_cluster.coordinator.tuning.layout_builds import LayoutBuildService
from pubsub_cluster.coordinator.tuning.layout_reports import LayoutReports
from pubsub_cluster.coordinator.tuning.rebuild_policy import RebuildPolicy
from pubsub_cluster.coordinator.tuning.self_check import SelfCheck
from pubsub_cluster.coordinator.tuning.settings import RuntimeSettings
from pubsub_cluster.coordinator.tuning.tuner_state import RESPAWN_DELAY_S, TunerState
from pubsub_cluster.coordinator.watchdog import Watchdog, Watched
from pubsub_cluster.language.errors import (
    AuthenticationError,
    BusyError,
    ForbiddenError,
    PubSubError,
    error_from_dict,
)
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.tenants import DEFAULT_TENANT
from pubsub_cluster.protocol.access import OPEN_TCP_REMEDY, OPEN_TCP_WARNING
from pubsub_cluster.protocol.messages import Message, Op, PublishRequest
from pubsub_cluster.shm.segments.owner import unlink_segment
from pubsub_cluster.system.cpus import pinnable_cpus
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import event
from pubsub_cluster.system.memory import keep_memory
from pubsub_cluster.tuner import messages as tuner_wire
from pubsub_cluster.workers import messages as worker_wire

TICK_S = 0.1
TIMER_INTERVAL_S = 0.01  # resolution of periodic work
DRAIN_S_MAX = 5.0  # time allowed to finish accepted requests on stop
# Most objects are long-lived, and a full collection takes 70 ms at a million rows, so scan each at most
# twice. Keep young collections small: 2,000 objects take 0.7 ms.
GC_THRESHOLDS = (250, 0, 1 << 30)
WORK = (Op.PUBLISH, Op.SUBSCRIBE, Op.UPDATE, Op.UNSUBSCRIBE)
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
    ) -> None:
        self.config = config
        self._jobs: dict[int, Job] = {} if jobs is None else jobs
        self._on_ready = on_ready
        self._gateway = gateway
        self._parent_pid = parent_pid
        self._stopping = self._stop_asked = self._serving = False  # serving: the catalogue is complete
        self._was_ready = self._refuses_work = False
        self._timers_due_s = 0.0
        self.started_s = time.monotonic()
        self.started_us = time.time_ns() // 1_000
        self.resources = Resources(config)
        try:
            self._open()
        except BaseException:
            self.resources.close()
            raise

    def _open(self) -> None:
        resources = self.resources
        self.access = AccessControl(Accounts(resources.data_dir))
        self.store = open_store(self.config, resources.data_dir)
        given_schema = self.config.schema
        self.config = config = with_stored_schema(resources.config, self.store)
        self.registry = Registry(resources.catalogue, config.schema, limits_of(config), reader_of(config))
        self.registry.linter.real_clock = not config.injected_clock
        timeouts_s = config.task_timeout_s, config.worker_silence_s
        self.scheduler = Scheduler(config.shards, config.replicas, *timeouts_s, resources.catalogue.name)
        self.activity = ActivityRecorder(self.scheduler.pool_manager)
        self.layouts = LayoutReports()
        self.tuner = TunerState(resources.owner, RebuildPolicy(config.retune_interval_s))
        self.self_check = SelfCheck(config.self_check_rows)
        self.reply_cache = ReplyCache()
        self.refusals = RefusalLog()
        self.frontend = Frontend([resources.client_endpoint], config.limits, self.access.is_valid)
        self.backend = Backend(resources.worker_endpoint, pinnable_cpus() if config.pin else [])
        self.multicast = Multicast(self.frontend.offer, resources.open_broadcast)
        self.delivery = Dispatcher(self.frontend.offer, self.multicast)
        heard = self.delivery.listeners, self.multicast.membership
        self.groups = GroupManager(resources.owner, *heard, config.schema, config.limits)
        clock = Clock(config.injected_clock, self.store.marks)
        self.matched = MatchCounters(lambda: self.registry.next_handle)
        self.batches = BatchService(config, resources.slab, self.delivery, self.groups, self.matched, clock)
        self.retained = RetainedService(config, self.backend, self.batches.now_us)
        self._open_background_work(given_schema)
        self._open_handlers()
        self.watchdog = Watchdog(self._children, config.worker_silence_s)
        self.incidents = Incidents(self._incident_counts, time.monotonic())

    def _open_background_work(self, given_schema: Schema) -> None:
        self.runtime_settings = RuntimeSettings(
            config=self.config,
            backend=self.backend,
            tuner=self.tuner,
            self_check=self.self_check,
            multicast=self.multicast,
            groups=self.groups,
            data_dir=self.resources.data_dir,
        )
        self.building = LayoutBuildService(
            resources=self.resources,
            backend=self.backend,
            scheduler=self.scheduler,
            registry=self.registry,
            tuner=self.tuner,
            runtime_settings=self.runtime_settings,
            self_check=self.self_check,
            groups=self.groups,
            multicast=self.multicast,
            carry_out=self.carry_out,
            is_publishing=self._is_publishing,
        )
        self.maintenance = MaintenanceService(
            config=self.config,
            resources=self.resources,
            store=self.store,
            registry=self.registry,
            scheduler=self.scheduler,
            given_schema=given_schema,
            jobs=self._jobs,
            restart=self.restart,
            take_statistics=self.runtime_settings.take_statistics,
            outbox_damage_found=lambda count, records: self.durable.damage_found(count, records),
        )

    def _open_handlers(self) -> None:
        resources, config = self.resources, self.config
        self.durable = self.delivery.durable = DurableService(
            OutboxStore(resources.data_dir, config.durability, self.store.was_interrupted),
            OutboxQuotas.of(config),
            self.delivery.keep,
            self.delivery.pushed,
            self.frontend.offer,
            self.frontend.send,
            lambda record, error: self.publishing.kept(record, error),
        )
        self._accounts = AccountHandler(
            resources=self.resources,
            access=self.access,
            frontend=self.frontend,
            backend=self.backend,
            multicast=self.multicast,
            subscription_quotas=SubscriptionQuotas(self.access.accounts, self.registry, self.store),
            publish_quotas=PublishQuotas(self.access.accounts, self.durable.outbox.receivers),
        )
        self._accounts.listen()
        self.publishing: PublishHandler = PublishHandler(
            resources=self.resources,
            frontend=self.frontend,
            reply_cache=self.reply_cache,
            refusals=self.refusals,
            batches=self.batches,
            scheduler=self.scheduler,
            registry=self.registry,
            retained=self.retained,
            delivery=self.delivery,
            multicast=self.multicast,
            carry_out=self.carry_out,
            quotas=self._accounts.publish_quotas,
            activity=self.activity,
            release_chunk=self.building.sample_or_release,
            report_latency=lambda latency_s, now_s: self.changes.backpressure.answered(latency_s, now_s),
        )
        self.change_handler = ChangeHandler(
            resources=self.resources,
            frontend=self.frontend,
            reply_cache=self.reply_cache,
            refusals=self.refusals,
            registry=self.registry,
            store=self.store,
            retained=self.retained,
            quotas=self._accounts.subscription_quotas,
            audit=self.access.audit,
            is_publishing=self.publishing.is_in_use,
        )
        self.changes = self.change_handler.queue
        self._compiler = Compiler(self.backend)
        self.changes.compile_with(self._compiler)
        self._listen_handler = ListenHandler(config=self.config, delivery=self.delivery, durable=self.durable)
        self._schema_handler = SchemaHandler(
            config=self.config,
            store=self.store,
            registry=self.registry,
            groups=self.groups,
            retained=self.retained,
            backend=self.backend,
            scheduler=self.scheduler,
            carry_out=self.carry_out,
        )
        self._tune_handler = TuneHandler(
            config=self.config,
            scheduler=self.scheduler,
            tuner=self.tuner,
            runtime_settings=self.runtime_settings,
            maintenance=self.maintenance,
            layouts=self.layouts,
            multicast=self.multicast,
        )

    def _is_publishing(self, now_s: float) -> bool:
        return self.publishing.is_in_use(now_s)

    def run(self) -> int:
        """Serve until stopped by a signal or a client; return the exit status, or `AGAIN`."""
        gc.set_threshold(*GC_THRESHOLDS)
        keep_memory()
        self._log_start()
        try:
            self.carry_out(self.scheduler.start())
            self.backend.spawn(TUNER, 0.0)
            self._spawn_due(time.monotonic())  # workers start up during recovery
            self.maintenance.recover(self._serve_children)
            self.store.start()
            self.durable.start()
            if (built := prebuilt_layout(self.resources, self.store, self.registry)) is not None:
                self.building.adopt(built, time.monotonic())
            self.building.catalogue_changed()
            self._serving = True
            self._report_ready()
            while not self._stopping and self._parent_pid in (None, os.getppid()):
                self._serve_once()
            log.info("stopping after the accepted requests are answered", extra=event("stopping"))
            if self._gateway is not None and (self._stop_asked or not self._stopping):
                self._gateway.stop()  # its open requests still need answers
                while self._gateway.is_running:
                    self._serve_once()
            self._refuses_work = True
            drained_s = time.monotonic() + DRAIN_S_MAX
            while not (self.changes.idle and self.publishing.idle) and time.monotonic() < drained_s:
                self._serve_once()
            return AGAIN if self.maintenance.exchange() and not self._stop_asked else 0
        finally:
            self._close()
            log.info("stopped after %.1f s", time.monotonic() - self.started_s, extra=event("stopped"))

    def _log_start(self) -> None:
        config, endpoints = self.config, self.resources.client_endpoints
        fields = {name: getattr(config, name) for name in ("data_dir", "shards", "replicas", "engine")}
        settings = " ".join(f"{name}={value}" for name, value in fields.items())
        log.info("starting: %s", settings, extra=event("starting", **fields))
        log.info("listening on %s", ", ".join(endpoints), extra=event("listening", endpoints=endpoints))
        if self.resources.is_tcp_open:
            log.warning("%s. %s", OPEN_TCP_WARNING, OPEN_TCP_REMEDY, extra=event("open_tcp"))

    def _serve_once(self) -> None:
        now_s = time.monotonic()
        ready = self.backend.poll(
            [*self.frontend.sockets, self.store.wake_fd, self.durable.wake_fd, *self.multicast.sockets],
            self._wait_ms(now_s),
            now_s,
        )
        now_s = time.monotonic()
        # The local socket comes last, because its requests can close the TCP socket.
        from_clients = [socket for socket in reversed(self.frontend.sockets) if socket in ready]
        if len(ready) > len(from_clients):
            self._read_children(ready, now_s)
        if self.store.wake_fd in ready:
            self.changes.hear()
        changes_due = self.changes.is_due(now_s, len(ready) > (self.store.wake_fd in ready))
        if is_changed := changes_due and self.changes.reported and self.changes.committed():
            self.building.catalogue_changed()
        if self.durable.wake_fd in ready:
            self.durable.poll()
        if any(socket in ready for socket in self.multicast.sockets):
            self.multicast.hear()
        for socket in from_clients:
            for identity, message in self.frontend.receive(socket):
                self._on_client(identity, message, now_s)
        self.publishing.place_waiting(now_s)
        if changes_due and not is_changed:  # at most one slice per iteration, to bound latency
            self.changes.work()
        self.durable.work()
        self.carry_out(self.building.epochs.work())
        if now_s >= self._timers_due_s or not ready:
            self._timers_due_s = now_s + TIMER_INTERVAL_S
            self._run_timers(now_s)

    def _wait_ms(self, now_s: float) -> int:
        """Return the poll timeout: the time until background work is due."""
        wait_s = min(TICK_S, self.changes.wait_s(now_s), self.building.epochs.wait_s(now_s))
        return 0 if self.durable.busy else math.ceil(1_000 * wait_s)

    def _read_children(self, ready: set[object], now_s: float) -> None:
        # Read messages before handling deaths, so that a finished task is rarely run again.
        for received in self.backend.receive():
            self._on_child(received.child, received.body, now_s)
        for child in self.backend.ended(ready):
            self._on_death(child, now_s)

    def _serve_children(self) -> bool:
        """Serve only child processes during recovery; return False to stop."""
        now_s = time.monotonic()
        self._read_children(self.backend.poll([], 0, now_s), now_s)
        self._spawn_due(now_s)
        return not self._stopping

    def _spawn_due(self, now_s: float) -> None:
        for worker_idx in self.backend.spawn_due(now_s):
            self.scheduler.worker_spawned(worker_idx, now_s)

    def _run_timers(self, now_s: float) -> None:
        """Run periodic work."""
        self.carry_out(self.scheduler.tick(now_s))
        if not self._is_publishing(now_s):
            rows = self.registry.catalogue.counts().rows
            self.carry_out(self.scheduler.catch_up(rows, self.registry.version))
        self._report_ready()  # a resize may have removed the last worker that was starting
        self.delivery.tick(now_s)
        self.durable.tick(now_s)
        self.watchdog.tick(now_s)
        self.incidents.tick(now_s)
        self.retained.tick(now_s)
        self._spawn_due(now_s)
        self.building.fold(self.batches.clock_us, now_s)
        self.building.form_groups(now_s)
        self.maintenance.tick(now_s)
        self.refusals.tick(now_s)
        self.activity.tick()
        self.access.audit.tick(now_s)

    def _children(self) -> Iterator[Watched]:
        """Yield every child process. The scheduler has its own deadlines for workers."""
        now_s, pid = time.monotonic(), self.backend.pid
        for worker_idx in self.scheduler.workers:
            yield Watched(f"worker {worker_idx}", pid(worker_idx))
        yield Watched("tuner", pid(TUNER), is_overdue=self.tuner.hangs(now_s))
        yield Watched("keeper", self.maintenance.pid)
        yield self.retained.watched(now_s)
        yield self._compiler.watched()
        if self._gateway is not None:
            yield self._gateway.watched()

    def _incident_counts(self) -> dict[str, int]:
        return {
            "notifications_dropped": self.delivery.dropped,
            "notifications_missed": self._listen_handler.missed_count,
            "durable_dropped": self.durable.outbox.dropped.total(),
            "write_failures": self.store.health.write_failures + self.durable.health.write_failures,
            "retained_lost": self.retained.lost,
            "unresponsive_children": self.watchdog.kill_count,
        }

    def _close(self) -> None:
        # The steps run in reverse order, even if some fail.
        with contextlib.ExitStack() as steps:
            steps.callback(self.refusals.flush)
            steps.callback(self.incidents.flush)
            steps.callback(self.access.audit.tick, math.inf)
            steps.callback(self.resources.close)
            steps.callback(self.frontend.close)
            steps.callback(self.multicast.close)
            steps.callback(self.durable.close)
            steps.callback(self.changes.committed, math.inf)
            steps.callback(self.store.close)
            steps.callback(self.backend.close)
            steps.callback(self.maintenance.close)

    @fault_point("client.message")
    def _on_client(
        self, identity: bytes, message: Message | PublishRequest | PubSubError, now_s: float
    ) -> None:
        if isinstance(message, PubSubError):
            self.resources.count.add("messages_refused", 1)
            self.refusals.add("requests", message.code, message.condition)
            request = str(message.fields.get("request", ""))
            self.frontend.send(identity, Reply({}, error=message).frames(request))
            return
        try:
            reply = self._handle(identity, message, now_s)
            frames = None if reply is None else reply.frames(message.request)
        except PubSubError as error:
            self.refusals.add("requests", error.code, error.condition)
            if error.code == "bad_message":
                self.resources.count.add("messages_refused", 1)
            if isinstance(error, AuthenticationError | ForbiddenError):
                self.access.denied(identity, message.op, error)
            frames = Reply({}, error=error).frames(message.request)
        except Exception as error:  # includes replies that cannot be encoded
            log.exception("request %s failed", message.op)
            frames = defect(f"the request `{message.op}` failed", error).frames(message.request)
        if frames is not None:
            self.frontend.send(identity, frames)

    def _handle(self, identity: bytes, message: Message | PublishRequest, now_s: float) -> Reply | None:
        who = self.access.check(identity, message)
        if who.scope.tenant != DEFAULT_TENANT:
            needs_layout_engine(self.config, "has only the default tenant")
        if self._refuses_work and message.op in WORK:
            raise BusyError("the cluster is stopping", remedy="Retry later.", retry_after_s=1.0)
        if isinstance(message, PublishRequest):
            return self.publishing.submit(identity, message, now_s, who.scope)
        log.debug("request %s: %s", message.request, message.op)
        header = message.header
        match Op(message.op):
            case Op.SUBSCRIBE | Op.UPDATE | Op.UNSUBSCRIBE as op:
                return self.change_handler.submit(identity, message, op, who)
            case Op.LISTEN | Op.UNLISTEN | Op.ACKNOWLEDGE | Op.FORGET as op:
                return self._listen_handler.answer(identity, message, op, who)
            case Op.DESCRIBE:
                with_text = header.get("expressions") is True
                return Reply({"results": describe(self.registry, self.store, header["ids"], with_text, who)})
            case Op.LIST:
                return Reply(list_page(self.registry, self.store, header.get("after"), who.scope))
            case Op.HELLO:
                self.frontend.allow_multipart(identity, header.get("replies") is True)
                return Reply(greeting(self.resources, self.registry.schema))
            case Op.PING if len(header) > 2:
                return self._listen_handler.ping(header, who)
            case Op.SAMPLE:
                recent = self.publishing.recent[who.scope.tenant]
                return Reply({"schema": self.registry.schema.to_json()}, [recent.encoded()])
            case Op.SEARCH:
                return Reply(search(self.registry, self.store, header, who.scope))
            case Op.HISTORY:
                return Reply(self.activity.history(who.scope.tenant, header.get("since", 0)))
            case Op.TAIL:
                return Reply(self.activity.tail(who.scope.tenant, header.get("after", 0)))
            case Op.STATUS:
                return Reply(self._status_for(who))
            case Op.WHOAMI:
                return Reply({"result": who.to_json()})
            case Op.ACCOUNT:
                return Reply({"result": self._accounts.answer(header)})
            case Op.STATS:
                items = stats(self.registry, self.matched, self.delivery.counters, header, who.scope)
                return Reply({"since": self.started_us, "items": items})
            case Op.TUNE:
                return Reply(self._tune_handler.answer(header, message.request))
            case Op.SCHEMA:
                return self._once(identity, message, who, self._schema_handler.answer)
            case Op.RESIZE:
                resize(self.resources, self.scheduler, self.carry_out, header)
            case Op.BACKUP | Op.RESTORE | Op.VERIFY as op:
                if op is Op.RESTORE:  # its subscriptions may be outside the engine's language
                    needs_layout_engine(self.config, "cannot restore a backup")
                job = self.maintenance.submit(
                    op.value, message.request, header.get("path"), header.get("sample")
                )
                return Reply({"job": job.number})
            case Op.JOB:
                return Reply(self.maintenance.job(header["job"]))
            case Op.STOP:
                self.stop()
        return Reply({})  # also the reply to a ping

    def _once(
        self, identity: bytes, message: Message, who: Principal, answer: Callable[[dict[str, Any]], Any]
    ) -> Reply:
        """Answer a request that would fail if it were repeated; a retry gets the first reply."""
        if message.header.get("action") == "show":
            return Reply(answer(message.header))
        key = (message.op, who.label, repr(message.header))
        if isinstance(known := self.reply_cache.begin(key, identity, message.request), Reply):
            return known
        reply = None
        try:
            reply = Reply(answer(message.header))
        finally:
            self.reply_cache.finish(key, reply or Reply({}), keep=reply is not None)
        return reply

    def _status_for(self, who: Principal) -> dict[str, Any]:
        """Return the status without other tenants' names and events; a named tenant gets only its own."""
        if who == LOCAL_OWNER:
            return self.status()
        tenant = who.scope.tenant
        if tenant == DEFAULT_TENANT:
            status = self.status()
            if not self.registry.is_all_in(who.scope) or who.account is not None:
                status["self_check"]["wrong"] = []
        else:
            status = self._accounts.tenant_status(tenant)
            status["subscriptions"] = status["usage"]["subscriptions"]
        return {**status, "durable_receivers": self.durable.status(tenant)}

    def status(self) -> dict[str, Any]:
        """Collect every component's status."""
        epochs = self.building.epochs
        return {
            **matching_status(self.resources, self.scheduler, self.registry, self.backend, self.tuner),
            "uptime_s": round(time.monotonic() - self.started_s, 3),
            "epochs": {"moves": epochs.moves, "busy": epochs.busy, **epochs.last},
            "batches_open": len(self.batches.open),
            "queues": {**self.publishing.queue_depths(), "changes": self.changes.item_count},
            "change_share": round(self.changes.backpressure.share(time.monotonic()), 3),
            "latency": {
                "publish": self.publishing.latency.to_json(),
                "change": self.change_handler.latency.to_json(),
            },
            "refusals": self.refusals.status(),
            "http": None if self._gateway is None else self._gateway.status,
            "watchdog": self.watchdog.status(),
            "incidents": self.incidents.status(),
            "notifications_missed": self._listen_handler.missed_count,
            "listeners": self.delivery.listeners.count,
            "multicast": {**self.multicast.status(), "forming": self.groups.status()},
            "unmatched_listeners": sum(one.count for one in self.delivery.unmatched.values()),
            "access": self.access.status(self.config.listen),
            "durable_receivers": self.durable.status(),
            "retained": self.retained.status(),
            "self_check": self.self_check.status(),
            "durable": self.maintenance.status(),
            "encoder": self.layouts.encoder(),
        }

    def stop(self) -> None:
        """Finish accepted requests, then exit."""
        self._stopping = self._stop_asked = True

    def restart(self) -> None:
        """Finish accepted requests, then restart in this process."""
        self._stopping = True

    @fault_point("child.message")
    def _on_child(self, worker_idx: int | None, body: bytes, now_s: float) -> None:
        if worker_idx is None:
            self.tuner.heard_at_s = now_s
            self.building.on_tuner_message(tuner_wire.decode_from_tuner(body), now_s)
        else:
            self.scheduler.worker_heard(worker_idx, now_s)
            self.carry_out(self._on_worker(worker_idx, worker_wire.decode_from_worker(body), now_s))

    def _on_worker(
        self, worker_idx: int, message: worker_wire.FromWorker, now_s: float
    ) -> list[todo.Instruction]:
        match message:
            case worker_wire.Page():
                return self._on_page(worker_idx, message, now_s)
            case worker_wire.Hello():
                worker = self.scheduler.workers[worker_idx]
                setup = self.resources.worker_setup(worker, self.registry.schema)
                return self.scheduler.worker_hello(worker_idx, setup, now_s)
            case worker_wire.Ready():
                instructions = self.scheduler.worker_ready(worker_idx, now_s)
                self.backend.pinned[worker_idx] = message.pinned_cpu
                self._report_ready()
                return instructions
            case worker_wire.LayoutAttached(generation, lookups):
                self.layouts.attached(generation, lookups)
                return self.scheduler.layout_attached(worker_idx, generation, now_s)
            case worker_wire.LayoutRefused(generation, error):
                log.error("worker %d cannot map generation %d: %s", worker_idx, generation, error)
                given_up = self.building.refused(generation, error, now_s)
                return given_up + self.scheduler.layout_refused(worker_idx, generation, now_s)
            case worker_wire.TaskFailed(task_id, error):
                return self.scheduler.task_failed(worker_idx, task_id, error_from_dict(error), now_s)
            case worker_wire.TaskParked(task_id):
                return self.scheduler.task_parked(worker_idx, task_id, now_s)
            case worker_wire.TaskReady(task_id):
                return self.scheduler.task_ready(worker_idx, task_id, now_s)
            case worker_wire.Observed():
                self.layouts.observed(self.scheduler.workers[worker_idx].shard_idx, message)
                self.tuner.observed(self.layouts.cost_ratio(self.tuner.summary), now_s)
                return []
            case worker_wire.Heartbeat():
                return []

    @fault_point("page.read")
    def _on_page(self, worker_idx: int, page: worker_wire.Page, now_s: float) -> list[todo.Instruction]:
        run = self.scheduler.run_of(worker_idx, page.task_id)
        if run is None:
            return []
        if page.base_us or page.delta_us:
            self.tuner.policy.measured(page.base_us, page.delta_us)
        shard_idx = self.scheduler.workers[worker_idx].shard_idx
        try:
            answer = ShardPage(*self.resources.results[worker_idx].read_page(run.slot_idx))
            self.batches.add_page(run.batch_no, shard_idx, answer, page.refused)
        except PubSubError as error:
            return self.scheduler.page_refused(worker_idx, page.task_id, error, now_s)
        return self.scheduler.page_read(worker_idx, page.task_id, page.more, now_s)

    def _on_death(self, worker_idx: int | None, now_s: float) -> None:
        if worker_idx is not None:
            if not self.scheduler.workers[worker_idx].dismissed:
                log.warning(
                    "worker %d died; restarting it",
                    worker_idx,
                    extra=event("restarting", child=f"worker {worker_idx}"),
                )
                self.resources.count.add("worker_restarts", 1)
                self.activity.mark("restart", worker=worker_idx)
                self.resources.check_segments()
            self.carry_out(self.scheduler.worker_died(worker_idx, self.resources.task_of(worker_idx), now_s))
            return
        log.warning("the tuner died; restarting it", extra=event("restarting", child="tuner"))
        self.resources.count.add("tuner_restarts", 1)
        self.groups.died(now_s)
        chunk_idx = self.tuner.died(now_s)
        if chunk_idx is not None:
            self.resources.slab.release(chunk_idx)
        self.backend.spawn(TUNER, now_s + RESPAWN_DELAY_S)

    def carry_out(self, instructions: list[todo.Instruction]) -> None:
        """Execute the scheduler's instructions."""
        for instruction in instructions:
            match instruction:
                case todo.SendWorker(worker_idx, message):
                    self.backend.send_worker(worker_idx, message)
                case todo.BatchDone(batch_no):
                    self.publishing.done(batch_no)
                case todo.SpawnWorker(worker_idx, delay_s, low_priority):
                    place = self.scheduler.workers[worker_idx].place
                    self.backend.spawn(worker_idx, time.monotonic() + delay_s, low_priority, place)
                case todo.KillWorker(worker_idx):
                    if self.scheduler.workers[worker_idx].dismissed:  # routine
                        self.backend.kill(worker_idx)
                    else:
                        self.watchdog.kill(f"worker {worker_idx}", self.backend.pid(worker_idx))
                case todo.WorkerGone(worker_idx):
                    self.backend.forget(worker_idx)
                    self.resources.release_worker_slot(worker_idx)
                case todo.Resized(shards, replicas):
                    extra = event("resized", shards=shards, replicas=replicas)
                    log.info("resized to %d shards x %d replicas", shards, replicas, extra=extra)
                    self.layouts.forget_observed()
                case todo.DiscardPages(batch_no, shard_idx):
                    self.batches.discard_pages(batch_no, shard_idx)
                case todo.BatchRefused(batch_no, error):
                    self.publishing.refused(batch_no, error)
                case todo.BatchDivided(batch_no):
                    self.publishing.divided(batch_no)
                case todo.GenerationPublished(generation):
                    self.building.published(generation)
                    self.activity.mark("swap", generation=generation)
                case todo.UnlinkSegment(segment):
                    unlink_segment(segment)
                    self.building.unlinked(segment)

    def _report_ready(self) -> None:
        if self._was_ready or not (self._serving and self.scheduler.pool_manager.has_started):
            return
        self._was_ready = True
        count, seconds = self.registry.live_count, time.monotonic() - self.started_s
        log.info(
            "ready after %.1f s: subscriptions=%d", seconds, count, extra=event("ready", subscriptions=count)
        )
        if self._on_ready is not None:
            self._on_ready(self.status())
