"""Requests that any client may send about its own connection."""

from typing import Annotated

from msgspec import Meta

from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.handlers.status import greeting
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.protocol.access import Role
from pubsub_cluster.protocol.messages import MISSED_MAX, Op
from pubsub_cluster.protocol.replies import Greeting, Identity, Pong, Result


@Declaration(Op.HELLO, rules.ANYONE, Effect.REPEATABLE)
class Hello(Request[Greeting], frozen=True):
    """Tells a client the cluster's limits and abilities."""

    client: object
    version: object
    replies: bool = False

    def handle(self, call: Call) -> Greeting:
        parts = call.parts
        parts.frontend.allow_multipart(call.identity, self.replies)
        connections = parts.frontend.connections
        connections.greeted(call.identity, self.client)
        is_compiling = parts.compilation.status() is not None
        is_working = parts.publishing.has_long_work(call.who.scope.tenant)
        return greeting(
            parts.resources,
            parts.registry.schema,
            is_compiling,
            is_working,
            connections.losses(call.identity),
        )


@Declaration(Op.PING, rules.ANYONE, Effect.REPEATABLE)
class Ping(Request[Pong], frozen=True):
    """Counts a listener's losses, sends the mark that it asks for, or hurries the batch of a sender."""

    mark: bool = False
    missed: Annotated[int, Meta(ge=0, le=MISSED_MAX)] = 0
    hurry: bool = False

    def handle(self, call: Call) -> Pong:
        if self.hurry and Role.PUBLISHER in call.who.roles:
            call.parts.publishing.hurry(call.who.scope.tenant)
        delivery = call.parts.delivery
        if Role.SUBSCRIBER in call.who.roles:
            delivery.missed += self.missed
        return {"position": delivery.multicast.mark()} if self.mark and call.who.may_take_records else {}


@Declaration(Op.WHOAMI, rules.ANYONE, Effect.REPEATABLE)
class WhoAmI(Request[Result[Identity]], frozen=True):
    """Shows the sender's own rights."""

    def handle(self, call: Call) -> Result[Identity]:
        who, (tenant, owner) = call.who, call.who.scope
        return {"result": Identity(account=who.account, tenant=tenant, owner=owner, roles=sorted(who.roles))}
