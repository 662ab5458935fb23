"""Requests of listeners: listen, unlisten, acknowledge, forget, and the ping that settles losses."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Any

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.tenants import DEFAULT_SCOPE
from pubsub_cluster.coordinator.access.rules import Principal
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.delivery.dispatcher import Dispatcher
from pubsub_cluster.coordinator.delivery.durable.command_log import digest_of
from pubsub_cluster.coordinator.handlers.receivers import ReceiverHandler
from pubsub_cluster.coordinator.notifications.listeners import stream_of
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.language.names import check_name
from pubsub_cluster.protocol.access import Role
from pubsub_cluster.protocol.messages import MISSED_MAX, Message, Op


@dataclass(kw_only=True, eq=False, repr=False)
class ListenHandler:
    """Registers and removes live listeners, durable receivers and listeners for unmatched events."""

    config: ClusterConfig
    delivery: Dispatcher
    durable: ReceiverHandler
    missed_count: int = 0  # live notifications that listeners have reported as lost, wherever that happened

    def ping(self, header: dict[str, Any], who: Principal) -> Reply:
        """Count the losses that a listener reports, and send the mark that it asks for."""
        missed = header.get("missed", 0)
        if type(missed) is not int or not 0 <= missed <= MISSED_MAX:
            raise ProtocolError("`missed` must be a count of notifications", seen=missed, limit=MISSED_MAX)
        if Role.SUBSCRIBER in who.roles:
            self.missed_count += missed
        if header.get("mark") is True and _may_take_records(who):
            return Reply({"position": self.delivery.multicast.mark()})
        return Reply({})

    def answer(self, identity: bytes, message: Message, op: Op, who: Principal) -> Reply | None:
        """Return the reply, or None if it is sent later, once the change is durable."""
        header, delivery, durable = message.header, self.delivery, self.durable
        if op is Op.ACKNOWLEDGE:
            acknowledge = durable.acknowledge_many if type(header["number"]) is list else durable.acknowledge
            acknowledge(header["number"], header["sequence"], who.check_owner)
            return Reply({})
        if "unmatched" in header:
            return self._answer_operator(identity, header, op, who.scope.tenant)
        if "all" in header:
            return self._answer_all(identity, header, op, stream_of(who.scope.tenant))
        owner = who.stored_owner(self._name(header.get("owner"), "owner"))
        in_bulk = header.get("bulk") is True
        if header.get("durable") is None and op is not Op.FORGET:
            if op is Op.LISTEN:
                by_records = header.get("records") is True and _may_take_records(who)
                return Reply(delivery.listen(identity, owner, time.monotonic(), by_records, in_bulk))
            delivery.unlisten(identity, owner)
            return Reply({})
        fields: dict[str, Any] | None = {}
        name = self._name(header["durable"], "name of a durable receiver")
        match op:
            case Op.LISTEN:
                window, is_bound = header.get("window"), who.scope.owner is not None
                fields = durable.listen(identity, message.request, owner, name, window, in_bulk, is_bound)
            case Op.UNLISTEN:
                durable.unlisten(identity, owner, name)
            case _:
                digest = digest_of(who.account, owner, header)
                fields = durable.forget(identity, message.request, owner, name, digest)
        return None if fields is None else Reply(fields)

    def _answer_operator(self, identity: bytes, header: dict[str, Any], op: Op, tenant: str) -> Reply:
        """Add or remove a listener for unmatched events."""
        _check_flag(header, "unmatched")
        unmatched = self.delivery.unmatched_of(tenant)
        if op is Op.LISTEN:
            return Reply(unmatched.listen(identity))
        unmatched.unlisten(identity)
        return Reply({})

    def _answer_all(self, identity: bytes, header: dict[str, Any], op: Op, stream: str) -> Reply:
        """Add or remove a listener for all owners of a tenant."""
        _check_flag(header, "all")
        if op is Op.LISTEN:
            return Reply(self.delivery.listen(identity, stream, takes_bulk=True))
        self.delivery.unlisten(identity, stream)
        return Reply({})

    def _name(self, value: Any, what: str) -> str:
        return check_name(value, what=what, limits=self.config.limits, error=ProtocolError)


def _check_flag(header: dict[str, Any], flag: str) -> None:
    """Check a field that takes the place of `owner`."""
    others = sorted(header.keys() & {"owner", "durable", "window", "all"} - {flag})
    if header[flag] is not True or others:
        raise ProtocolError(
            f"`{flag}` must be true and cannot be combined with `owner`, `durable` or `window`",
            seen=others or header[flag],
        )


def _may_take_records(who: Principal) -> bool:
    """Return whether multicast is allowed: a record shows its event and matches to every reader."""
    return who.account is None and who.scope == DEFAULT_SCOPE
