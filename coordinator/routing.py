"""Checks the rights of each client request and routes it to its handler."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any, assert_never

from pubsub_cluster.base.errors import (
    AuthenticationError,
    BusyError,
    ForbiddenError,
    ProtocolError,
    PubSubError,
)
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.components import Components
from pubsub_cluster.coordinator.handlers.describe import describe, list_page
from pubsub_cluster.coordinator.handlers.resize import resize
from pubsub_cluster.coordinator.handlers.search import search
from pubsub_cluster.coordinator.handlers.sets import sets
from pubsub_cluster.coordinator.handlers.stats import stats
from pubsub_cluster.coordinator.handlers.status import greeting
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.subscriptions.engine_support import needs_layout_engine
from pubsub_cluster.coordinator.tenant_lines import TenantLines
from pubsub_cluster.coordinator.transport.command_replies import is_command
from pubsub_cluster.coordinator.transport.reply_cache import Reply, defect
from pubsub_cluster.protocol.messages import Message, Op, PublishRequest
from pubsub_cluster.system.fault_points import fault_point

WORK = (Op.PUBLISH, Op.SUBSCRIBE, Op.UPDATE, Op.UNSUBSCRIBE, Op.APPLY)
WITHOUT_FIGURES = frozenset((Op.RECEIVE, Op.SETTLE, Op.ACKNOWLEDGE))
SCAN_SIZE_BYTES = 32 << 10  # what a waiting request counts as
log = logging.getLogger("pubsub_cluster.coordinator")


class RequestRouter:
    """Answers requests, or hands them to a component that answers later.

    Attributes
    ----------
    refuses_work : bool
        Set while the cluster stops.
    may_have_started_work : bool
        Set by any request other than a publication; the loop clears it.
    scans : TenantLines
        The requests that may read much of the catalogue.
    """

    def __init__(self, parts: Components, stop: Callable[[], None]) -> None:
        self.parts, self._stop = parts, stop
        self.refuses_work = self.may_have_started_work = False
        self.scans = TenantLines(parts.publishing.is_in_use)

    @fault_point("client.message")
    def handle(self, identity: bytes, message: Message | PublishRequest | PubSubError, now_s: float) -> None:
        """Handle a request, or report why it could not be read."""
        parts = self.parts
        if isinstance(message, PubSubError):
            parts.resources.count.add("messages_refused", 1)
            parts.refusals.add("requests", message.code, message.condition)
            request = str(message.fields.get("request", ""))
            parts.frontend.send(identity, Reply({}, error=message).frames(request))
            return
        try:
            reply = self._route(identity, message, now_s)
        except Exception as error:
            self._answer(identity, message, error)
        else:
            if reply is not None:
                self._answer(identity, message, reply)

    def _answer(self, identity: bytes, message: Message | PublishRequest, outcome: Reply | Exception) -> None:
        reply = outcome if isinstance(outcome, Reply) else self._refusal(identity, message.op, outcome)
        try:
            frames = reply.frames(message.request)
        except Exception as error:  # it cannot be encoded
            frames = self._refusal(identity, message.op, error).frames(message.request)
        (self.parts.commands if is_command(message) else self.parts.frontend).send(identity, frames)

    def _refusal(self, identity: bytes, op: str, error: Exception) -> Reply:
        parts = self.parts
        if not isinstance(error, PubSubError):
            log.error("request %s failed", op, exc_info=error)
            return defect(f"the request `{op}` failed", error)
        parts.refusals.add("requests", error.code, error.condition)
        if error.code == "bad_message":
            parts.resources.count.add("messages_refused", 1)
        if isinstance(error, AuthenticationError | ForbiddenError):
            parts.access.denied(identity, op, error)
        return Reply({}, error=error)

    def _route(self, identity: bytes, message: Message | PublishRequest, now_s: float) -> Reply | None:
        parts = self.parts
        who = parts.access.check(identity, message)
        if who.scope.tenant != DEFAULT_TENANT:
            needs_layout_engine(parts.config, "has only the default tenant")
        if self.refuses_work and message.op in WORK:
            raise BusyError("the cluster is stopping", remedy="Retry later.", retry_after_s=1.0)
        if isinstance(message, PublishRequest):
            return parts.publishing.submit(identity, message, now_s, who.scope)
        if is_command(message) and not parts.commands.begin(who, identity, message, now_s):
            return None
        self.may_have_started_work = True
        if message.op not in WITHOUT_FIGURES:
            parts.ledger.flush()
        log.debug("request %s: %s", message.request, message.op)
        header = message.header
        match Op(message.op):
            case Op.SUBSCRIBE | Op.UPDATE | Op.UNSUBSCRIBE | Op.APPLY as op:
                return parts.change_handler.submit(identity, message, op, who)
            case Op.LISTEN | Op.UNLISTEN | Op.ACKNOWLEDGE | Op.FORGET as op:
                return parts.listen_handler.answer(identity, message, op, who)
            case Op.QUEUE | Op.RECEIVE | Op.SETTLE as op:
                return parts.queue_handler.answer(identity, message, op, who, now_s)
            case Op.DESCRIBE:
                with_text = header.get("expressions") is True
                return Reply(
                    {"results": describe(parts.registry, parts.store, header["ids"], with_text, who)}
                )
            case Op.LIST:
                return Reply(self._list(header, who))
            case Op.SETS:
                steps = sets(parts.registry, header.get("name"), who.scope.tenant)
                self._scan(who, identity, message, steps)
                return None
            case Op.HELLO:
                parts.frontend.allow_multipart(identity, header.get("replies") is True)
                is_compiling = parts.compilation.status() is not None
                is_working = parts.publishing.has_long_work(who.scope.tenant)
                return Reply(greeting(parts.resources, parts.registry.schema, is_compiling, is_working))
            case Op.PING:
                return parts.listen_handler.ping(header, who) if len(header) > 2 else Reply({})
            case Op.SAMPLE:
                recent = parts.ledger.recent[who.scope.tenant]
                return Reply({"schema": parts.registry.schema.to_json()}, [recent.encoded()])
            case Op.SEARCH:
                return Reply(search(parts.registry, parts.store, header, who.scope))
            case Op.HISTORY:
                return Reply(parts.activity.history(who.scope.tenant, header.get("since", 0)))
            case Op.TAIL:
                return Reply(parts.activity.tail(who.scope.tenant, header, parts.registry))
            case Op.STATUS:
                return Reply(self._status_for(who))
            case Op.WHOAMI:
                return Reply({"result": who.to_json()})
            case Op.ACCOUNT:
                return Reply({"result": parts.accounts.answer(header)})
            case Op.STATS:
                self._scan(who, identity, message, self._stats(header, who))
                return None
            case Op.TUNE:
                return Reply(parts.tune_handler.answer(header, message.request))
            case Op.SCHEMA:
                return Reply(parts.schema_handler.answer(header))
            case Op.RESIZE:
                resize(parts.resources, parts.scheduler, parts.carry_out, header)
            case Op.BACKUP | Op.RESTORE | Op.VERIFY as op:
                credentials = header.get("credentials", True)
                if op is Op.RESTORE:  # its subscriptions may be outside the engine's language
                    needs_layout_engine(parts.config, "cannot restore a backup")
                    credentials = who.is_local_owner  # a client of an open TCP port may not add accounts
                job = parts.maintenance.submit(
                    op.value, message.request, header.get("path"), header.get("sample"), credentials
                )
                return Reply({"job": job.number})
            case Op.JOB:
                return Reply(parts.maintenance.job(header["job"]))
            case Op.STOP:
                self._stop()
            case Op.PUBLISH:
                raise AssertionError("the front end passes on only a `PublishRequest`")
            case unhandled:
                assert_never(unhandled)
        return Reply({})

    def _scan(self, who: Principal, identity: bytes, message: Message, steps: Steps[Reply]) -> None:
        def answer() -> Steps[None]:
            try:
                reply = yield from steps
            except Exception as error:
                self._answer(identity, message, error)
            else:
                self._answer(identity, message, reply)

        self.scans.check_room(who.scope.tenant)
        self.scans.add(who.scope.tenant, answer(), SCAN_SIZE_BYTES)

    def _stats(self, header: dict[str, Any], who: Principal) -> Steps[Reply]:
        parts = self.parts
        items = yield from stats(parts.registry, parts.matched, parts.delivery.counters, header, who.scope)
        return Reply({"since": parts.started_us, "items": items})

    def _list(self, header: dict[str, Any], who: Principal) -> dict[str, Any]:
        parts = self.parts
        if type(expired := header.get("expired", False)) is not bool:
            raise ProtocolError("`expired` must be true or false", seen=expired)
        by_us = parts.batches.clock.certain_us() if expired else None
        scope = who.narrowed(header.get("owner"))
        return list_page(parts.registry, parts.store, header.get("after"), scope, header.get("limit"), by_us)

    def _status_for(self, who: Principal) -> dict[str, Any]:
        """Return the status without other tenants' names and events; a named tenant gets only its own."""
        parts = self.parts
        if who == LOCAL_OWNER:
            return parts.status()
        tenant = who.scope.tenant
        if tenant == DEFAULT_TENANT:
            status = parts.status()
            # Health and metrics cover the cluster, although the queues that are listed are the tenant's own.
            status["all_queues"] = {**status["delivery_queues"], "queues": []}
            if not parts.registry.is_all_in(who.scope) or who.account is not None:
                status["self_check"]["wrong"] = []
        else:
            status = parts.accounts.tenant_status(tenant)
            status["subscriptions"] = status["usage"]["subscriptions"]
        return {**status, **parts.traffic_status(tenant)}
