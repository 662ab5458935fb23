"""Requests of live listeners and durable receivers."""

import time

from msgspec import UNSET

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.listeners.listeners import stream_of
from pubsub_cluster.coordinator.queues.store.command_log import digest_of
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.language.names import check_name
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import Op


@Declaration(
    Op.LISTEN,
    rules.SUBSCRIBER,
    Effect.REPEATABLE,
    variants={
        "unmatched": rules.OPERATOR._replace(is_logged=True),
        "all": rules.SUBSCRIBER._replace(all_owners=True),
    },
)
class Listen(Request[replies.Listening], frozen=True):
    """Registers a connection for one owner, for all owners or for unmatched events."""

    owner: object = None
    durable: object = None
    window: object = None
    records: bool = False
    bulk: bool = False
    unmatched: object = UNSET
    all: object = UNSET

    def handle(self, call: Call) -> replies.Listening | None:
        delivery, identity, who = call.parts.delivery, call.identity, call.who
        if _is_set("unmatched", self.unmatched, call):
            return delivery.unmatched_of(who.scope.tenant).listen(identity)
        if _is_set("all", self.all, call):
            return delivery.listen(identity, stream_of(who.scope.tenant), takes_bulk=True)
        owner = _owner(self.owner, call)
        if self.durable is None:
            by_records = self.records and who.may_take_records
            return delivery.listen(identity, owner, time.monotonic(), by_records, self.bulk)
        name, is_bound = _receiver(self.durable, call), who.scope.owner is not None
        return call.parts.receivers.listen(
            identity, call.message.request, owner, name, self.window, self.bulk, is_bound
        )


@Declaration(Op.UNLISTEN, rules.SUBSCRIBER, Effect.REPEATABLE, variants={"unmatched": rules.OPERATOR})
class Unlisten(Request[replies.Done], frozen=True):
    """Undoes `Listen`. A durable receiver keeps its notifications."""

    owner: object = None
    durable: object = None
    unmatched: object = UNSET
    all: object = UNSET

    def handle(self, call: Call) -> replies.Done:
        delivery, identity, tenant = call.parts.delivery, call.identity, call.who.scope.tenant
        if _is_set("unmatched", self.unmatched, call):
            delivery.unmatched_of(tenant).unlisten(identity)
        elif _is_set("all", self.all, call):
            delivery.unlisten(identity, stream_of(tenant))
        elif self.durable is None:
            delivery.unlisten(identity, _owner(self.owner, call))
        else:
            call.parts.receivers.unlisten(identity, _owner(self.owner, call), _receiver(self.durable, call))
        return {}


@Declaration(Op.ACKNOWLEDGE, rules.SUBSCRIBER, Effect.REPEATABLE, needs_figures=False)
class Acknowledge(Request[replies.Done], frozen=True):
    """Removes a durable receiver's notifications up to `sequence`. Two lists do so for several."""

    number: object
    sequence: object

    def handle(self, call: Call) -> replies.Done:
        if isinstance(self.number, list):
            call.parts.receivers.acknowledge_many(self.number, self.sequence, call.who.check_owner)
        else:
            call.parts.receivers.acknowledge(self.number, self.sequence, call.who.check_owner)
        return {}


@Declaration(Op.FORGET, rules.SUBSCRIBER, Effect.COMMAND)
class Forget(Request[replies.Forgotten], frozen=True):
    """Removes a durable receiver and its notifications."""

    owner: object
    durable: object

    def handle(self, call: Call) -> replies.Forgotten | None:
        owner, name = _owner(self.owner, call), _receiver(self.durable, call)
        digest = digest_of(call.who.account, owner, call.message.header)
        return call.parts.receivers.forget(call.identity, call.message.request, owner, name, digest)


@Declaration(Op.ERASE, rules.SUBSCRIBER, Effect.COMMAND)  # not logged: that would keep the name
class Erase(Request[replies.Erased], frozen=True):
    """Removes an owner's notifications, receivers and queues.

    With `announce` it only says that an erasure follows, so that removing the subscriptions sends nothing.
    """

    owner: object
    after: object = None
    announce: object = False

    def handle(self, call: Call) -> replies.Erased | None:
        owner, after = _owner(self.owner, call), self.after
        if self.announce is True:
            call.parts.erasing.announce(owner)
            return {"notifications": 0, "queues_kept": [], "next": None}
        if after is not None and not (isinstance(after, list) and list(map(type, after)) == [int] * 3):
            raise ProtocolError("`after` must be the `next` of an earlier reply", seen=after)
        digest = digest_of(call.who.account, owner, call.message.header)
        call.parts.erasing.start(call.identity, call.message.request, call.who.scope, owner, after, digest)
        return None


def _is_set(flag: str, value: object, call: Call) -> bool:
    """Check a field that takes the place of `owner`."""
    if value is UNSET:
        return False
    others = sorted(call.message.header.keys() & {"owner", "durable", "window", "all"} - {flag})
    if value is not True or others:
        raise ProtocolError(
            f"`{flag}` must be true and cannot be combined with `owner`, `durable` or `window`",
            seen=others or value,
        )
    return True


def _owner(value: object, call: Call) -> str:
    limits = call.parts.config.limits
    return call.who.stored_owner(check_name(value, what="owner", limits=limits, error=ProtocolError))


def _receiver(value: object, call: Call) -> str:
    limits = call.parts.config.limits
    return check_name(value, what="name of a durable receiver", limits=limits, error=ProtocolError)
