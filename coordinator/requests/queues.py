"""Requests about named queues. Only the cluster's owner may give them a `tenant`."""

from collections.abc import Sequence
from typing import Annotated, Any

from msgspec import UNSET, DecodeError, Meta, json
from msgspec.structs import replace

from pubsub_cluster.base.errors import CallerError, ForbiddenError, ProtocolError, UnknownIdError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, Limits, check_limit
from pubsub_cluster.base.tenants import Scope, check_label, qualified
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.handlers import explain
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import Inline, check_choice, converted
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.protocol import queues, replies
from pubsub_cluster.protocol.batch.decode import as_json
from pubsub_cluster.protocol.messages import Buffer, Op
from pubsub_cluster.protocol.queues import (
    ACTIONS,
    OWNERS_MAX,
    READING_ACTIONS,
    SEARCHES,
    DeadLetters,
    QueueAction,
    Waiting,
    read_fields,
)


def _action(header: dict[str, Any]) -> QueueAction:
    check_choice(header["action"], ACTIONS, "no such action for queues")
    return QueueAction(**{name: header[name] for name in QueueAction.__struct_fields__ if name in header})


def _with_owners(action: QueueAction, buffers: Sequence[Buffer], limits: Limits) -> QueueAction:
    """Fill an empty list of owners from the buffers, where those go that do not fit into the header."""
    if not (buffers and isinstance(action.settings, dict) and action.settings.get("owners") == []):
        return action
    owners: list[str] = []
    size_bytes_max, remedy = OWNERS_MAX * (limits.name_size_bytes_max + 4), "Use `owner_prefix`."
    check_limit("owners_max", sum(map(len, buffers)), size_bytes_max, "bytes of owners", remedy)
    for buffer in buffers:
        try:
            owners += json.decode(buffer, type=list[str])
        except (DecodeError, UnicodeDecodeError) as error:
            raise ProtocolError("a buffer of `owners` is not a list of names", seen=str(error)) from None
        check_limit("owners_max", len(owners), OWNERS_MAX, "owners", remedy)
    return replace(action, settings=action.settings | {"owners": owners})


def _selection(header: dict[str, Any]) -> Waiting:
    """Read which notifications an action concerns. A missing or ignored option must never widen that."""
    action = header["action"]
    if action not in (*SEARCHES, "active"):
        if unused := sorted(header.keys() & {"owner", "all_owners", "through"}):
            raise ProtocolError(f"`{action}` has no field `{unused[0]}`", remedy="Omit it.")
        page = read_fields(header, DeadLetters, f"options of `{action}`")
        return Waiting(page.after, page.max, page.sequences)
    if header.get("owner") == "":
        raise CallerError("the owner is empty", remedy="Give an owner's name.")
    options = read_fields(header, Waiting, f"options of `{action}`")
    if action == "discard":
        if (options.owner is not None) == options.all_owners or options.sequences is not None:
            raise CallerError(
                "`discard` needs either `owner` or `all_owners`",
                remedy="Give one of them. To remove single notifications, skip them.",
            )
        return options
    if action == "skip" and options.sequences is None:
        raise CallerError(
            "`skip` needs `sequences`", remedy="Take them from the list of waiting notifications."
        )
    return replace(options, all_owners=False)


@Declaration(
    Op.QUEUE,
    rules.SUBSCRIBER,  # not logged: its settings may have secrets
    Effect.COMMAND,
    variant_in="action",
    variants={
        **dict.fromkeys(
            ("get", "list", "dead", "waiting", "active", "count", "replay", "purge", "resume"), rules.READER
        ),
        **dict.fromkeys(("skip", "discard"), rules.READER._replace(is_logged=True)),
        "clock": rules.OPERATOR,
        "resume_all": rules.OPERATOR._replace(is_logged=True),
        **dict.fromkeys(("watch", "suspend"), rules.LOCAL_ONLY._replace(is_logged=False)),
    },
    reading=READING_ACTIONS,
)
class Queue(Request[replies.QueueReply], frozen=True):
    """Manages a queue, or its dead letters or waiting notifications."""

    action: Annotated[QueueAction, Inline(_action)]
    selection: Annotated[Waiting, Inline(_selection)]
    tenant: object = UNSET

    def handle(self, call: Call) -> replies.QueueReply | None:
        who = call.who._replace(scope=_scope(self.tenant, call))
        action = _with_owners(self.action, call.message.buffers, call.parts.queue_handler.limits)
        return call.parts.queue_handler.answer(
            call.identity, call.message, who, action, self.selection, call.now_s
        )


@Declaration(Op.ORDERS, rules.PUBLISHER, Effect.REPEATABLE, needs_figures=False)
class Orders(Request[replies.Result[list[str | None]]], frozen=True):
    """Tells a publisher how the keyed queues that its events can reach order them."""

    def handle(self, call: Call) -> replies.Result[list[str | None]]:
        return {"result": call.parts.queue_handler.durable.outbox.queues.orders_of(call.who.scope.tenant)}


@Declaration(Op.EXPLAIN, rules.READER, Effect.REPEATABLE, needs_figures=False)
class Explain(Request[replies.Explained], frozen=True):
    """Says what the queues would do with the event in the buffer, if a subscription's expression `holds`."""

    id: object
    holds: bool
    at: Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX - 1)] | None = None

    def handle(self, call: Call) -> Steps[replies.Explained]:
        parts, scope, registry = call.parts, call.who.scope, call.parts.registry
        try:
            _, row, live = registry.live(qualified(scope.tenant, self.id))
        except UnknownIdError as error:
            error.seen = self.id  # without the tenant
            raise
        call.who.check_owner(live.owner)
        event = explain.read_event(call.message.buffers, registry.schema, registry.limits)
        if self.at is not None and not parts.batches.clock.is_injected:  # nothing can be published then
            return explain.NO_QUEUES
        now = explain.time_of(parts.durable, self.at)
        matched = yield from explain.trial(
            parts.durable, parts.rule_facts, scope.tenant, event, now, registry.limits
        )
        return (yield from explain.explain(parts.durable, scope, matched, row, self.holds, now))


@Declaration(Op.PREVIOUS, rules.READER, Effect.REPEATABLE, needs_figures=False)
class Previous(Request[replies.Result[dict[str, Any]]], frozen=True):
    """Returns what the event in the buffer would gain as `previous` if it were published now."""

    def handle(self, call: Call) -> Steps[replies.Result[dict[str, Any]]]:
        parts, registry = call.parts, call.parts.registry
        event = explain.read_event(call.message.buffers, registry.schema, registry.limits)
        now, tenant = explain.time_of(parts.durable, None), call.who.scope.tenant
        matched = yield from explain.trial(
            parts.durable, parts.rule_facts, tenant, event, now, registry.limits
        )
        return {"result": decode_json(as_json(matched.watched.previous[0]))}


@Declaration(Op.RECEIVE, rules.SUBSCRIBER, Effect.COMMAND, needs_figures=False, starts_work=False)
class Receive(Request[replies.Leased], frozen=True):
    """Acknowledges any receipts at once, and leases notifications now or when there are some."""

    name: object
    options: Annotated[queues.Receive, converted(queues.Receive, "options of `receive`")]
    tenant: object = UNSET

    def handle(self, call: Call) -> None:
        handler = call.parts.queue_handler
        queue, consumers = handler.find(self.name, _scope(self.tenant, call)), handler.durable.consumers
        if self.options.ack and consumers.of(queue).take_found_empty():  # these owners may have more
            handler.feed.touch(queue)
        consumers.receive(queue, call.identity, call.message.request, self.options, call.now_s, call.who)


@Declaration(Op.SETTLE, rules.SUBSCRIBER, Effect.COMMAND, needs_figures=False, starts_work=False)
class Settle(Request[replies.Settled], frozen=True):
    """Ends or extends leases."""

    name: object
    fields: Annotated[queues.Settle, converted(queues.Settle, "receipts or options")]
    tenant: object = UNSET

    def handle(self, call: Call) -> replies.Settled:
        handler = call.parts.queue_handler
        queue, consumers = handler.find(self.name, _scope(self.tenant, call)), handler.durable.consumers
        counts = consumers.settle(queue, self.fields, call.now_s)
        if consumers.of(queue).take_found_empty():  # these owners may have more
            handler.feed.touch(queue)
        return counts


def _scope(tenant: object, call: Call) -> Scope:
    if tenant is UNSET:
        return call.who.scope
    if not call.who.is_local_owner:
        raise ForbiddenError("only the cluster's owner may name a tenant", remedy="Omit `tenant`.")
    return Scope(check_label(tenant, "tenant"))
