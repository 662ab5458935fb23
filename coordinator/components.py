"""Constructs the coordinator's components, connects them, and closes them again.

The wiring is kept here so that `server` has only the loop that runs the components. The connections to
clients and child processes come from `Transports`, which the simulation replaces in order to run a real
coordinator without sockets.
"""

import contextlib
import logging
import math
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.control import AccessControl
from pubsub_cluster.coordinator.access.quotas import PublishQuotas, SubscriptionQuotas
from pubsub_cluster.coordinator.access.site_credentials import check_start, ensure_site_credentials
from pubsub_cluster.coordinator.access.webhook_accounts import WebhookAccounts
from pubsub_cluster.coordinator.activity.costliest import CostliestSubscriptions
from pubsub_cluster.coordinator.activity.ledger import Ledger
from pubsub_cluster.coordinator.activity.load import LoadMeter
from pubsub_cluster.coordinator.activity.recorder import ActivityRecorder
from pubsub_cluster.coordinator.activity.turns import TurnTimer
from pubsub_cluster.coordinator.compilation import Compilation
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.events.batches import BatchService
from pubsub_cluster.coordinator.events.clear_when import ClearWhenService
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.events.second_match import SecondMatch
from pubsub_cluster.coordinator.gateway_process import GatewayProcess
from pubsub_cluster.coordinator.handlers.accounts import AccountHandler
from pubsub_cluster.coordinator.handlers.describe import row_expression
from pubsub_cluster.coordinator.handlers.erase import EraseHandler
from pubsub_cluster.coordinator.handlers.publish import PublishHandler
from pubsub_cluster.coordinator.handlers.queues import QueueHandler
from pubsub_cluster.coordinator.handlers.receivers import ReceiverHandler
from pubsub_cluster.coordinator.handlers.schema import SchemaHandler
from pubsub_cluster.coordinator.handlers.status import matching_status
from pubsub_cluster.coordinator.handlers.subscribe import ChangeHandler
from pubsub_cluster.coordinator.handlers.tune import TuneHandler
from pubsub_cluster.coordinator.identities import SubscriptionIdentities
from pubsub_cluster.coordinator.incidents import Incidents
from pubsub_cluster.coordinator.index_announcer import IndexAnnouncer
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.listeners.match_counters import MatchCounters
from pubsub_cluster.coordinator.listeners.multicast.groups import GroupManager
from pubsub_cluster.coordinator.listeners.multicast.sender import Multicast
from pubsub_cluster.coordinator.maintenance.backup import finish_restore
from pubsub_cluster.coordinator.maintenance.full_backup.last_backup import LastBackup
from pubsub_cluster.coordinator.maintenance.full_backup.recovery import (
    SKIPPED_HANDLES,
    begin_recovery,
    end_recovery,
)
from pubsub_cluster.coordinator.maintenance.jobs import Job, MaintenanceService, report_restore
from pubsub_cluster.coordinator.maintenance.layout_import import open_store
from pubsub_cluster.coordinator.maintenance.scrub import ScrubSchedule
from pubsub_cluster.coordinator.migrations.full_queues import migrate_queues
from pubsub_cluster.coordinator.migrations.misread_times import forget_misread_times
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.coordinator.queues.figures import queue_status
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.queues.store.catalogue_mark import CatalogueMark
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.runner import Runner
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.storage.admin_log import AdminLog
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE
from pubsub_cluster.coordinator.storage.schema_store import with_stored_schema
from pubsub_cluster.coordinator.storage.summary_reader import SummaryReader
from pubsub_cluster.coordinator.subscriptions.addressing import Addressing
from pubsub_cluster.coordinator.subscriptions.compiler import Compiler
from pubsub_cluster.coordinator.subscriptions.engine_support import limit_size, limits_of, reader_of
from pubsub_cluster.coordinator.subscriptions.rule_facts import RuleFacts
from pubsub_cluster.coordinator.subscriptions.rule_texts import RuleTextCache
from pubsub_cluster.coordinator.transport.backend import TUNER, Backend
from pubsub_cluster.coordinator.transport.command_replies import CommandReplies
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.coordinator.transport.refusal_log import RefusalLog
from pubsub_cluster.coordinator.transport.reply_cache import ReplyCache
from pubsub_cluster.coordinator.tuning.layout_builds import LayoutBuildService
from pubsub_cluster.coordinator.tuning.layout_reports import LayoutReports
from pubsub_cluster.coordinator.tuning.reader_reports import ReaderReports
from pubsub_cluster.coordinator.tuning.rebuild_policy import RebuildPolicy
from pubsub_cluster.coordinator.tuning.self_check import SelfCheck
from pubsub_cluster.coordinator.tuning.settings import RuntimeSettings
from pubsub_cluster.coordinator.tuning.tuner_state import TunerState
from pubsub_cluster.coordinator.upgrade_trial import keep_trial, try_upgrade
from pubsub_cluster.coordinator.watchdog import Watchdog, Watched
from pubsub_cluster.coordinator.webhook_process import WebhookProcess
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.webhook_policy import AddressPolicy
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.system.cpus import pinnable_cpus

log = logging.getLogger("pubsub_cluster.coordinator")


class Transports(NamedTuple):
    """What connects a coordinator to its clients and to its child processes. The simulation has its own."""

    frontend: Callable[[list[str], Limits, Callable[[bytes], bool]], Frontend]
    backend: Callable[[str, list[int]], Backend]


SOCKETS = Transports(Frontend, Backend)


class Components:
    """Everything that one coordinator owns; the parameters and errors are those of `Coordinator`.

    `config` is fixed at start: the current schema, with extensions, is `registry.schema`.
    """

    def __init__(
        self,
        config: ClusterConfig,
        jobs: dict[int, Job],
        gateway: GatewayProcess | None,
        carry_out: CarryOut,
        restart: Callable[[], None],
        transports: Transports,
    ) -> None:
        self.config, self.gateway = config, gateway
        self._jobs, self.carry_out, self._restart = jobs, carry_out, restart
        self.started_s = time.monotonic()
        self.started_us = time.time_ns() // 1_000
        self.resources = Resources(config)
        try:
            self._open(transports)
        except BaseException:
            self.resources.close()
            raise

    def _open(self, transports: Transports) -> None:
        resources = self.resources
        self._last_backup = LastBackup(resources.data_dir)
        self._is_recovering = begin_recovery(resources.data_dir, self._last_backup)
        self.access = AccessControl(Accounts(resources.data_dir), self.config.injected_clock)
        check_start(self.config, self.access.accounts)
        tried = try_upgrade(resources)  # now: the next steps convert the files
        self.admin_log = AdminLog(resources.data_dir)
        had_log = (resources.data_dir / STORE_FILE).exists()  # a new one may get a layout folder's changes
        self.store = open_store(self.config, resources.data_dir)
        given_schema = self.config.schema
        self.config = config = with_stored_schema(resources.config, self.store)
        if tried is not None:
            keep_trial(tried, resources.data_dir, self.store)
            del tried
        self.registry = Registry(resources.catalogue, config.schema, limits_of(config), reader_of(config))
        limit_size(config, self.registry)
        self.registry.expression_of = partial(row_expression, self.registry, self.store)
        self.registry.linter.real_clock = not config.injected_clock
        self.turn = TurnTimer()
        self.runner = Runner(
            self._is_publishing, self.turn.did, lambda busy: self.publishing.has_unanswered_except(busy)
        )
        self.summaries = SummaryReader(self.registry, self.store)
        timeouts_s = config.task_timeout_s, config.worker_silence_s
        self.scheduler = Scheduler(config.shards, config.replicas, *timeouts_s, resources.catalogue.name)
        self.compilation = Compilation(self.scheduler)
        self.activity = ActivityRecorder(self.scheduler.pool_manager)
        self.layouts = LayoutReports()
        self.tuner = TunerState(resources.owner, RebuildPolicy(config.retune_interval_s))
        self.self_check = SelfCheck(config.self_check_rows)
        self.reply_cache = ReplyCache()
        self.refusals = RefusalLog()
        self.outbox_store = outbox = self._open_outbox()
        if config.site_credentials is not None:  # after a restore, which may have replaced the accounts
            ensure_site_credentials(self.access.accounts, Path(config.site_credentials), config.listen)
            self.access = AccessControl(self.access.accounts, config.injected_clock)
        self.frontend = transports.frontend([resources.client_endpoint], config.limits, self.access.is_valid)
        self.commands = CommandReplies(self.frontend.send, self.frontend.offer)
        self.backend = transports.backend(resources.worker_endpoint, pinnable_cpus() if config.pin else [])
        self.multicast = Multicast(self.frontend.offer, resources.open_broadcast)
        self.delivery = Dispatcher(self.frontend.offer, self.multicast)
        heard = self.delivery.listeners, self.multicast.membership
        self.groups = GroupManager(resources.owner, *heard, config.schema, config.limits)
        clock = Clock(config.injected_clock, self.store.marks)
        self.registry.linter.clock_us = clock.peek_us
        self.matched = MatchCounters(lambda: self.registry.next_handle)
        self._open_queues(outbox, clock, is_log_new=not (had_log and self.store.end.version))
        self.batches = BatchService(
            config,
            resources.slab,
            self.delivery,
            self.durable,
            self.groups,
            clock,
            self.clear_when,
            lambda: self.registry.schema,
        )
        self.announcer = IndexAnnouncer(resources, self.registry, self.scheduler, clock)
        self.reader_reports = ReaderReports(resources, self.backend, self.tuner, clock)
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
            runner=self.runner,
            carry_out=self.carry_out,
            is_publishing=self._is_publishing,
        )
        self.maintenance = MaintenanceService(
            config=self.config,
            resources=self.resources,
            store=self.store,
            registry=self.registry,
            scheduler=self.scheduler,
            clock=self.batches.clock,
            given_schema=given_schema,
            jobs=self._jobs,
            admin_log=self.admin_log,
            tuner=self.tuner,
            runner=self.runner,
            scrubs=ScrubSchedule(self.resources.data_dir),
            last_backup=self._last_backup,
            scrub_outbox=self.durable.scrub,
            after_checkpoint=self.durable.after_checkpoint,
            restart=self._restart,
            take_statistics=self.runtime_settings.take_statistics,
            outbox_damage_found=lambda *found: self.durable.damage_found(*found),
        )

    def _open_outbox(self) -> OutboxStore:
        """Open the outbox, and prepare its queues before any client can connect."""
        data_dir, policy = self.resources.data_dir, AddressPolicy(self.config.webhook_allow)
        outbox = OutboxStore(data_dir, self.config.durability, self.store.was_interrupted)
        registry, lineage = self.registry, self.store.lineage
        forget_misread_times(outbox, registry.schema)
        outbox.catalogue_now = lambda: CatalogueMark(lineage, registry.version, registry.next_handle)
        if self._is_recovering:
            outbox.renumber(self._last_backup.taken_at or time.time())
        if (summary := finish_restore(data_dir, self.store.lineage, outbox, policy.check)) is not None:
            self.access = AccessControl(Accounts(data_dir), self.config.injected_clock)
            report_restore(self._jobs, summary, self.admin_log)
        self._earlier_mark = outbox.catalogue  # the next commit replaces it
        migrate_queues(outbox, self.access.accounts.bound_owners())
        # A backup does not know who has left since, or which alarms have ended.
        if self._is_recovering if self.config.suspend_queues is None else self.config.suspend_queues:
            outbox.add_queues([replace(one, is_catching_up=True) for _, one in outbox.queues() if one])
            outbox.sync()
        return outbox

    def _open_queues(self, outbox: OutboxStore, clock: Clock, is_log_new: bool) -> None:
        config, frontend = self.config, self.frontend
        texts = RuleTextCache(self.resources, self.registry, self.store)
        self.clear_when = ClearWhenService(
            self.registry, texts.changes_of, texts.of, self.scheduler, self.carry_out, config.batch_deadline_s
        )
        self.rule_facts = RuleFacts(self.resources, self.registry, texts, self.clear_when)
        identities = SubscriptionIdentities(
            self.registry, self.summaries, lambda: self.resources.catalogue_reader
        )
        self.durable = DurableService(
            outbox,
            OutboxQuotas.of(config),
            self.runner,
            texts.of,
            self.delivery.pushed,
            frontend.offer,
            self.commands.offer,
            self.rule_facts,
            identities,
            clock,
        )
        self.durable.alert_state.learn = identities.learn
        self.durable.accepted_are_answered = lambda tenant: self.publishing.accepted_are_answered(tenant)
        mark = self._earlier_mark
        if mark is not None and mark.lineage != self.store.lineage:
            self._earlier_mark, is_log_new = None, True
        if is_log_new:
            self.durable.note_new_change_log()
        self.receivers = ReceiverHandler(self.durable, self.delivery.keep, self.commands.send)
        self.webhook_feed = WebhookFeed(self.durable.outbox.queues, frontend.send)
        self.durable.on_backlog = self.webhook_feed.touch
        self.durable.outbox.quotas_of = lambda tenant: self.access.accounts.quotas.get(tenant, {})
        self.queue_handler = QueueHandler(
            durable=self.durable,
            feed=self.webhook_feed,
            accounts=WebhookAccounts(self.access.accounts, self.durable, self.webhook_feed),
            limits=config.limits,
            reply=self.commands.send,
            addressing=Addressing(self.registry, self.summaries, self.durable.outbox.queues),
            check_webhook=AddressPolicy(config.webhook_allow).check,
        )
        self.webhooks = WebhookProcess(config, self.backend, lambda: self.webhook_feed.has_webhooks)

    def _open_handlers(self) -> None:
        resources = self.resources
        self.erasing = EraseHandler(
            durable=self.durable,
            queues=self.queue_handler,
            receivers=self.receivers,
            schedule=self.maintenance.scrubs,
        )
        self.accounts = AccountHandler(
            resources=self.resources,
            access=self.access,
            frontend=self.frontend,
            backend=self.backend,
            webhooks=self.queue_handler.accounts,
            subscription_quotas=SubscriptionQuotas(self.access.accounts, self.registry, self.store),
            publish_quotas=PublishQuotas(self.access.accounts, self.durable.outbox),
        )
        self.accounts.listen()
        self.ledger = Ledger(
            count=resources.count,
            matched=self.matched,
            activity=self.activity,
            refusals=self.refusals,
            delivery=self.delivery,
        )
        self.load = LoadMeter(lambda: resources.own_counters()["events_matched"])
        self.publishing: PublishHandler = PublishHandler(
            resources=self.resources,
            frontend=self.frontend,
            reply_cache=self.reply_cache,
            batches=self.batches,
            durable=self.durable,
            second_match=SecondMatch(
                resources=resources,
                registry=self.registry,
                scheduler=self.scheduler,
                batches=self.batches,
                alert_state=self.durable.alert_state,
                carry_out=self.carry_out,
            ),
            runner=self.runner,
            scheduler=self.scheduler,
            registry=self.registry,
            retained=self.retained,
            carry_out=self.carry_out,
            quotas=self.accounts.publish_quotas,
            ledger=self.ledger,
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
            quotas=self.accounts.subscription_quotas,
            audit=self.access.audit,
            is_publishing=self.publishing.is_in_use,
        )
        self.changes = self.change_handler.queue
        self.changes.workers_lag = self.scheduler.lags_behind
        self.changes.has_publishers = self.publishing.has_publishers
        self._compiler = Compiler(self.backend)
        self.changes.compile_with(self._compiler)
        self.schema_handler = SchemaHandler(
            config=self.config,
            store=self.store,
            registry=self.registry,
            groups=self.groups,
            retained=self.retained,
            backend=self.backend,
            scheduler=self.scheduler,
            carry_out=self.carry_out,
        )
        self.costliest = CostliestSubscriptions(self.scheduler, self.registry)
        self.tune_handler = TuneHandler(
            config=self.config,
            scheduler=self.scheduler,
            tuner=self.tuner,
            runtime_settings=self.runtime_settings,
            maintenance=self.maintenance,
            layouts=self.layouts,
        )

    def skip_lost_changes(self) -> None:
        """Once the catalogue is loaded, keep the handles and versions of lost changes from coming again."""
        registry, outbox = self.registry, self.outbox_store
        if self._earlier_mark is not None:
            self._continue_after(self._earlier_mark)
        # Changes are rarer than notifications, so the lost host has not reached this version either.
        registry.continue_after(outbox.first_sequence - 1, registry.next_handle)
        registry.staging.version_min = registry.staging.next_version
        if self._is_recovering:
            registry.continue_after(registry.version, registry.next_handle + SKIPPED_HANDLES)
            outbox.store_catalogue_mark()
            outbox.sync()
            end_recovery(self.resources.data_dir)
        self.matched.leave_out_gaps(registry.catalogue.columns.handle[: registry.catalogue.counts().rows])

    def _continue_after(self, mark: CatalogueMark) -> None:
        if mark.version > self.registry.version:
            log.warning(
                "the change log ends at version %d, but the outbox has seen version %d: the later changes of "
                "subscriptions are lost, and so are their alerts. Use `backup` for copies",
                self.registry.version,
                mark.version,
            )
        self.registry.continue_after(mark.version, mark.next_handle)

    def _is_publishing(self, now_s: float) -> bool:
        return self.publishing.is_in_use(now_s)

    def status(self) -> dict[str, Any]:
        """Collect every component's status."""
        epochs = self.building.epochs
        return {
            **matching_status(self.resources, self.scheduler, self.registry, self.backend, self.tuner),
            "uptime_s": round(time.monotonic() - self.started_s, 3),
            "compiling": self.compilation.status(),
            "epochs": {"moves": epochs.moves, "busy": epochs.busy, **epochs.last},
            "batches_open": len(self.batches.open),
            "queues": {**self.publishing.queue_depths(), "changes": self.changes.item_count},
            "change_share": round(self.changes.backpressure.share(time.monotonic()), 3),
            "latency": {
                "publish": self.ledger.latency.to_json(),
                "change": self.change_handler.latency.to_json(),
            },
            "coordinator_load": self.load.status(),
            "longest_turn": self.turn.status(),
            "refusals": self.refusals.status(),
            "http": None if self.gateway is None else self.gateway.status,
            "webhooks": self.webhooks.status(),
            "watchdog": self.watchdog.status(),
            "incidents": self.incidents.status(),
            "notifications_missed": self.delivery.missed,
            "listeners": self.delivery.listeners.count,
            "multicast": {**self.multicast.status(), "forming": self.groups.status()},
            "unmatched_listeners": sum(one.count for one in self.delivery.unmatched.values()),
            "access": self.access.status(self.config.listen),
            **self.traffic_status(None),
            "tenants_blocked": self.accounts.publish_quotas.blocked_count(),
            **{f"{kind}_count": len(found) for kind, found in self.tuner.feed_status(None).items()},
            "clock_ahead_s": self.batches.clock.ahead_us() / 1e6,
            "retained": self.retained.status(),
            "self_check": self.self_check.status(),
            "durable": self.maintenance.status(),
            "encoder": self.layouts.encoder(),
        }

    def traffic_status(self, tenant: str | None) -> dict[str, Any]:
        """Return the status fields about the subscriptions and events of a tenant, or of all."""
        queues = queue_status(self.durable, tenant, time.monotonic())
        return {
            "durable_receivers": self.receivers.status(tenant),
            "delivery_queues": queues,
            "costliest_subscriptions": self.costliest.status(tenant),
            **self.tuner.feed_status(tenant),
            "unopened_envelopes": self.ledger.unopened.status(tenant, time.monotonic()),
        }

    def _children(self) -> Iterator[Watched]:
        """Yield every child process. The scheduler has its own deadlines for workers."""
        now_s, pid = time.monotonic(), self.backend.pid
        for worker_idx in self.scheduler.workers:
            yield Watched(f"worker {worker_idx}", pid(worker_idx))
        yield Watched("tuner", pid(TUNER), is_overdue=self.tuner.hangs(now_s))
        yield Watched("keeper", self.maintenance.pid)  # the maintenance process, as users see it named
        yield self.retained.watched(now_s)
        yield self._compiler.watched()
        yield self.webhooks.watched()
        if self.gateway is not None:
            yield self.gateway.watched()

    def _incident_counts(self) -> dict[str, int]:
        return {
            "notifications_dropped": self.delivery.dropped,
            "notifications_missed": self.delivery.missed,
            "matches_unrouted": self.batches.unrouted_count,
            "durable_dropped": self.durable.outbox.dropped.total(),
            "queue_refused": self.durable.recorder.refused.total(),
            "not_remembered": sum(one["not_remembered"] for one in self.durable.alert_state.totals.values()),
            "reported_early": sum(one["reported_early"] for one in self.durable.alert_state.totals.values()),
            "dead_letters": self.durable.outbox.died_count,
            "write_failures": self.store.health.write_failures + self.durable.health.write_failures,
            "no_room": self.resources.own_counters()["changes_without_room"],
            "retained_lost": self.retained.lost,
            "unresponsive_children": self.watchdog.kill_count,
            "batches_failed": self.resources.own_counters()["batches_failed"],
            "long_turns": self.turn.long_count,
        }

    def close(self) -> None:
        """Close the components. The steps run in reverse order, even if some fail."""
        with contextlib.ExitStack() as steps:
            steps.callback(self.refusals.flush)
            steps.callback(self.incidents.flush)
            steps.callback(self.access.audit.tick, math.inf)
            steps.callback(self.resources.close)
            steps.callback(self.ledger.flush)
            steps.callback(self.frontend.close)
            steps.callback(self.multicast.close)
            steps.callback(self.publishing.send_replies)
            steps.callback(self.durable.close)
            steps.callback(self.changes.committed, math.inf)
            steps.callback(self.store.close)
            steps.callback(self.backend.close)
            steps.callback(self.maintenance.close)
            steps.callback(self.compilation.close)
