"""Requests for the cluster's state and counters."""

from typing import Annotated, Any

from msgspec import Meta

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.handlers.stats import stats
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import check_choice
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import COUNTED_ITEMS, COUNTED_ITEMS_MAX, STATS_KINDS, Op


@Declaration(Op.STATUS, rules.OPERATOR, Effect.REPEATABLE)
class Status(Request[replies.Report], frozen=True):
    """Returns the status without other tenants' names and events; a named tenant gets only its own."""

    def handle(self, call: Call) -> replies.Report:
        parts, who = call.parts, call.who
        if who == rules.LOCAL_OWNER:
            return parts.status()
        tenant = who.scope.tenant
        if tenant == DEFAULT_TENANT:
            status = parts.status()
            # Health and metrics cover the cluster, although the queues that are listed are the tenant's own.
            status["all_queues"] = {**status["delivery_queues"], "queues": [], "at_risk": []}
            if not parts.registry.is_all_in(who.scope) or who.account is not None:
                status["self_check"]["wrong"] = []
        else:
            status = parts.accounts.tenant_status(tenant)
            status["subscriptions"] = status["usage"]["subscriptions"]
        return {**status, **parts.traffic_status(tenant)}


@Declaration(
    Op.STATS, rules.READER, Effect.REPEATABLE, variant_in="kind", variants={"group": rules.CLUSTER_VIEW}
)
class Stats(Request[replies.Counters], frozen=True):
    """Returns the counters of the named, or the `top`, subscriptions, owners or groups."""

    kind: str
    top: Annotated[int, Meta(ge=1, le=COUNTED_ITEMS_MAX)] = COUNTED_ITEMS
    names: Annotated[list[Any], Meta(max_length=COUNTED_ITEMS_MAX)] | None = None

    def handle(self, call: Call) -> Steps[replies.Counters]:
        check_choice(self.kind, STATS_KINDS, "unknown kind of counters")
        named_by, what = (int, "numbers") if self.kind == "group" else (str, "strings")
        if any(type(name) is not named_by for name in self.names or ()):
            raise ProtocolError(f"{self.kind} names must be {what}", seen=self.names)
        parts, scope = call.parts, call.who.scope
        items = yield from stats(
            parts.registry, parts.matched, parts.delivery.counters, scope, self.kind, self.names, self.top
        )
        return {"since": parts.started_us, "items": items}
