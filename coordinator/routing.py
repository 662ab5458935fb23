"""Checks the rights of each client request, and routes the request to its handler.

Every request passes here, so what applies to all requests is done in one place, by their declarations in
`coordinator.requests`. Any exception of a handler becomes an error reply, so that a bad request cannot end
the coordinator. A handler that returns a generator is run in steps, as a task of the `runner`.
"""

import logging
from collections.abc import Callable, Generator, Mapping
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import (
    AuthenticationError,
    BusyError,
    ForbiddenError,
    PubSubError,
)
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.coordinator.components import Components
from pubsub_cluster.coordinator.requests import DECLARATIONS, check_request
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect
from pubsub_cluster.coordinator.runner import TaskQueue
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.subscriptions.engine_support import needs_layout_engine
from pubsub_cluster.coordinator.transport.reply_cache import Reply, defect
from pubsub_cluster.protocol.messages import RULE_CHANGES, Message, Op, PublishRequest
from pubsub_cluster.system.fault_points import fault_point

SCAN_SIZE_BYTES = 32 << 10  # what a waiting request counts as
_PUBLISH = DECLARATIONS[Op.PUBLISH]
_TO_PUBLISH = _PUBLISH.permission({})
log = logging.getLogger("pubsub_cluster.coordinator")


class RequestRouter:
    """Answers requests, or hands them to a component that answers later.

    Attributes
    ----------
    refuses_work : bool
        Set while the cluster stops.
    may_have_started_work : bool
        See `Declaration.starts_work`; a publication does not set it. The loop clears it.
    """

    def __init__(self, parts: Components, stop: Callable[[], None]) -> None:
        self.parts, self._stop = parts, stop
        self.refuses_work = self.may_have_started_work = False

    @fault_point("client.message")
    def handle(self, identity: bytes, message: Message | PublishRequest | PubSubError, now_s: float) -> None:
        """Handle a request, or report why it could not be read."""
        if isinstance(message, PubSubError):
            self._refuse_unread(identity, message)
            return
        declared, is_command = _PUBLISH, False
        if isinstance(message, Message):
            try:
                declared = check_request(message)
            except PubSubError as error:
                error.fields["request"] = message.request
                self._refuse_unread(identity, error)
                return
            is_command = declared.is_command(message.header)
        try:
            reply = self._route(identity, message, declared, is_command, now_s)
        except Exception as error:
            reply = self._refusal(identity, message.op, error)
        if reply is not None:
            self._answer(identity, message, reply)

    def _refuse_unread(self, identity: bytes, error: PubSubError) -> None:
        parts = self.parts
        parts.resources.count.add("messages_refused", 1)
        parts.refusals.add("requests", error.code, error.condition)
        parts.frontend.send(identity, Reply({}, error=error).frames(str(error.fields.get("request", ""))))

    def _answer(self, identity: bytes, message: Message | PublishRequest, reply: Reply) -> None:
        try:
            frames = reply.frames(message.request)
        except Exception as error:  # it cannot be encoded
            frames = self._refusal(identity, message.op, error).frames(message.request)
        is_command = isinstance(message, Message) and DECLARATIONS[message.op].is_command(message.header)
        (self.parts.commands if is_command else self.parts.frontend).send(identity, frames)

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

    def _route(
        self,
        identity: bytes,
        message: Message | PublishRequest,
        declared: Declaration,
        is_command: bool,
        now_s: float,
    ) -> Reply | None:
        parts = self.parts
        permission = (
            _TO_PUBLISH if isinstance(message, PublishRequest) else declared.permission(message.header)
        )
        who = parts.access.check(identity, message, permission)
        if message.op != Op.HELLO:
            parts.frontend.connections.check(identity, message.request)
        if who.scope.tenant != DEFAULT_TENANT:
            needs_layout_engine(parts.config, "has only the default tenant")
        if self.refuses_work and declared.effect is Effect.WORK:
            raise BusyError("the cluster is stopping", remedy="Retry later.", retry_after_s=1.0)
        if isinstance(message, PublishRequest):
            return parts.publishing.submit(identity, message, now_s, who.scope)
        if is_command and not parts.commands.begin(who, identity, message, now_s):
            return None
        if message.op in RULE_CHANGES:  # events that came before must not wait until the rules have changed
            parts.publishing.hurry(who.scope.tenant)
        self.may_have_started_work |= declared.starts_work
        if declared.needs_figures:
            parts.ledger.flush()
        log.debug("request %s: %s", message.request, message.op)
        outcome = declared.read(message.header).handle(Call(parts, who, identity, message, now_s, self._stop))
        if outcome is None or isinstance(outcome, Reply):
            return outcome
        if not isinstance(outcome, Generator):
            return Reply(outcome)
        parts.runner.check_room(task_queue := TaskQueue("scan", who.scope.tenant))
        steps = self._scan(identity, message, outcome)
        parts.runner.start(task_queue, steps, SCAN_SIZE_BYTES, partial(self._refuse, identity, message))
        return None

    def _scan(self, identity: bytes, message: Message, steps: Steps[Mapping[str, Any]]) -> Steps[None]:
        self._answer(identity, message, Reply((yield from steps)))

    def _refuse(self, identity: bytes, message: Message, error: PubSubError) -> None:
        self._answer(identity, message, self._refusal(identity, message.op, error))
