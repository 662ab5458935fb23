"""Stages subscription changes within their sender's tenant, owner and quotas."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from pubsub_cluster.base.errors import CallerError, ForbiddenError
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, MARK, qualified, unqualified
from pubsub_cluster.coordinator.access.audit import AuditLog
from pubsub_cluster.coordinator.access.quotas import SubscriptionQuotas
from pubsub_cluster.coordinator.access.rules import Principal
from pubsub_cluster.language.record import DEFAULT_OWNER
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.staging import Answer, Undo
from pubsub_cluster.storage.change_groups import EDITED, Change


@dataclass(slots=True)
class ScopedChanges:
    """`Registry.stage_many` for one principal."""

    who: Principal
    registry: Registry
    quotas: SubscriptionQuotas
    audit: AuditLog

    def stage_many(self, op: Op, items: Sequence[Any]) -> list[tuple[Change, Answer] | Exception]:
        """Qualify the items' names and stage them; return a result or an exception for each."""
        scope = self.who.scope
        guard = self.admit if scope.owner is not None or self.quotas.applies_to(scope.tenant) else None
        if scope == DEFAULT_SCOPE and _are_unmarked(items):
            return self.registry.stage_many(op, items, guard)
        named = [self._qualified(op, item) for item in items]
        valid = [item for item in named if not isinstance(item, Exception)]
        staged = iter(self.registry.stage_many(op, valid, guard))
        results: list[tuple[Change, Answer] | Exception] = []
        for item in named:
            result = item if isinstance(item, Exception) else next(staged, None)
            if result is None:  # staging stopped early
                break
            results.append(result)
        return results

    def _qualified(self, op: Op, item: Any) -> Any:
        """Return an item with qualified names, or its error. Staging refuses malformed items."""
        tenant, owner = self.who.scope
        body = item.body() if type(item) is ChangeItem else item
        try:
            if not isinstance(body, dict):
                return qualified(tenant, item)
            names = {"id": qualified(tenant, body.get("id"))}
            if op is Op.SUBSCRIBE:
                names["owner"] = qualified(tenant, body.get("owner", owner or DEFAULT_OWNER))
        except CallerError as error:
            return error.detached()
        return msgspec.structs.replace(item, **names) if type(item) is ChangeItem else body | names

    def admit(self, change: Change) -> Undo:
        """Count a change against the quotas; raise if they or the principal's rights forbid it."""
        try:
            self.who.check_owner(change.owner)
            if self.who.scope.owner is not None and change.member and change.member[1] != EDITED:
                raise ForbiddenError(
                    "an account that is bound to an owner cannot use sets", remedy="Omit `set`."
                )
        except ForbiddenError as error:
            self.audit.denied(self.who.label, "a subscription change", error.condition)
            raise
        tenant = self.who.scope.tenant
        return self.quotas.charge(tenant, change) if self.quotas.applies_to(tenant) else None


def unqualify_results(results: list[dict[str, Any]]) -> None:
    """Remove the tenant from the names in per-subscription results, in place."""
    for result in results:
        for fields, name in ((result, "id"), (result, "owner"), (result.get("error", {}), "seen")):
            if isinstance(fields.get(name), str):
                fields[name] = unqualified(fields[name])


def _are_unmarked(items: Sequence[Any]) -> bool:
    """Return True if a quick test shows that no name is reserved."""
    names: list[Any] = []
    for item in items:
        if type(item) is dict:
            return False
        names += (item.id, item.owner) if type(item) is ChangeItem else (item,)
    return MARK not in "".join([name for name in names if type(name) is str])
