"""Who may send which request. A request without a rule is denied to every account."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import CallerError, ForbiddenError
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, Scope, qualified
from pubsub_cluster.protocol.access import Role
from pubsub_cluster.protocol.messages import Op


class Principal(NamedTuple):
    """The sender of a request; without `account`, the local owner or a client of an open TCP port."""

    account: str | None = None
    roles: frozenset[Role] = frozenset(Role)
    scope: Scope = DEFAULT_SCOPE
    is_local_owner: bool = False

    @property
    def label(self) -> str:
        """A description for the log."""
        if self.account is not None:
            return f"account {self.account}"
        return "the local owner" if self.is_local_owner else "an anonymous TCP client"

    def stored_owner(self, owner: str) -> str:
        """Return an owner's qualified name; raise `ForbiddenError` if it is outside the scope."""
        stored = qualified(self.scope.tenant, owner)
        self.check_owner(stored)
        return stored

    def narrowed(self, owner: Any) -> Scope:
        """Return the scope of one owner, or the whole scope for None; raises `CallerError`."""
        if owner is None:
            return self.scope
        if not isinstance(owner, str) or not owner:
            raise CallerError("`owner` must be a non-empty string", seen=owner)
        self.stored_owner(owner)
        return self.scope._replace(owner=owner)

    def check_owner(self, stored: str) -> None:
        """Raise `ForbiddenError` if a qualified owner is outside the scope."""
        if not self.scope.has_owner(stored):
            raise ForbiddenError(
                "this belongs to another owner", limit=self.scope.owner, remedy="Use that owner's account."
            )

    def to_json(self) -> dict[str, Any]:
        """Return the reply to `whoami`."""
        return {"account": self.account, **self.scope._asdict(), "roles": sorted(self.roles)}


LOCAL_OWNER = Principal(is_local_owner=True)


class Rule(NamedTuple):
    """The roles that may send a request, and how much of the cluster the account must be entitled to."""

    roles: frozenset[Role]
    all_owners: bool = False  # not for an account that is bound to one owner
    all_tenants: bool = False  # only for accounts of the default tenant
    is_logged: bool = False


_ANYONE = Rule(frozenset(Role))
_PUBLISHER = Rule(frozenset({Role.PUBLISHER}))
_SUBSCRIBER = Rule(frozenset({Role.SUBSCRIBER}))
_READER = Rule(frozenset({Role.SUBSCRIBER, Role.OPERATOR}))
_OPERATOR = Rule(frozenset({Role.OPERATOR}), all_owners=True)
_CLUSTER_VIEW = _OPERATOR._replace(all_tenants=True)
_CLUSTER_CHANGE = _CLUSTER_VIEW._replace(is_logged=True)
_NO_ACCOUNT = Rule(frozenset(), is_logged=True)

RULES: dict[str, Rule] = {
    Op.HELLO: _ANYONE,
    Op.PING: _ANYONE,
    Op.WHOAMI: _ANYONE,
    "schema show": _ANYONE,
    Op.PUBLISH: _PUBLISHER,
    Op.SUBSCRIBE: _SUBSCRIBER,
    Op.UPDATE: _SUBSCRIBER,
    Op.UNSUBSCRIBE: _SUBSCRIBER,
    Op.APPLY: _SUBSCRIBER._replace(all_owners=True),
    Op.SETS: _READER._replace(all_owners=True),
    Op.LISTEN: _SUBSCRIBER,
    Op.UNLISTEN: _SUBSCRIBER,
    Op.ACKNOWLEDGE: _SUBSCRIBER,
    Op.FORGET: _SUBSCRIBER,
    Op.QUEUE: _SUBSCRIBER,  # not logged: its settings may have secrets
    Op.RECEIVE: _SUBSCRIBER,
    Op.SETTLE: _SUBSCRIBER,
    **{f"queue {action}": _READER for action in ("get", "list", "dead", "replay", "purge", "resume")},
    "queue waiting": _READER,
    "queue skip": _READER._replace(is_logged=True),
    "queue discard": _READER._replace(is_logged=True),
    Op.DESCRIBE: _READER,
    Op.LIST: _READER,
    Op.STATS: _READER,
    Op.SAMPLE: _READER,
    Op.SEARCH: _READER,
    Op.HISTORY: _OPERATOR,
    Op.TAIL: _OPERATOR,
    Op.STATUS: _OPERATOR,
    "listen all": _SUBSCRIBER._replace(all_owners=True),
    "listen unmatched": _OPERATOR._replace(is_logged=True),
    "unlisten unmatched": _OPERATOR,
    "stats group": _CLUSTER_VIEW,
    "tune show": _CLUSTER_VIEW,
    Op.TUNE: _CLUSTER_CHANGE,
    Op.SCHEMA: _CLUSTER_CHANGE,
    Op.RESIZE: _CLUSTER_CHANGE,
    # These name files, reveal every tenant's subscriptions, grant rights or end the service.
    "tune import_statistics": _NO_ACCOUNT,
    Op.BACKUP: _NO_ACCOUNT,
    Op.RESTORE: _NO_ACCOUNT,
    Op.VERIFY: _NO_ACCOUNT,
    Op.JOB: _NO_ACCOUNT._replace(is_logged=False),
    Op.ACCOUNT: _NO_ACCOUNT,
    Op.STOP: _NO_ACCOUNT,
    "queue watch": _NO_ACCOUNT._replace(is_logged=False),
    "queue suspend": _NO_ACCOUNT._replace(is_logged=False),
}
_LOCAL_ONLY = (Op.ACCOUNT, "queue watch", "queue suspend")  # not even on an open TCP port


def request_type(op: str, header: Mapping[str, Any]) -> str:
    """Return a request's key in `RULES`: its op, with its variant if that has a rule of its own."""
    flag = "unmatched" if "unmatched" in header else "all" if "all" in header else None
    variant = flag or header.get("action", header.get("kind"))
    return f"{op} {variant}" if isinstance(variant, str) and f"{op} {variant}" in RULES else op


def authorise(who: Principal, request: str) -> Rule:
    """Return the rule that permits a request type, or raise `ForbiddenError`."""
    rule = RULES.get(request, _NO_ACCOUNT)
    if who.is_local_owner or (who.account is None and request not in _LOCAL_ONLY):
        return rule
    if not rule.roles:
        raise ForbiddenError(
            f"only the cluster's owner may request `{request}`",
            remedy="Run it on the cluster's host, with --data and without credentials.",
        )
    if rule.roles.isdisjoint(who.roles):
        raise ForbiddenError(
            f"the account lacks the role for `{request}`",
            seen=sorted(map(str, who.roles)),
            limit=sorted(map(str, rule.roles)),
            remedy="Use an account that has it.",
        )
    if rule.all_owners and who.scope.owner is not None:
        raise ForbiddenError(
            f"`{request}` concerns all owners", seen=who.scope.owner, remedy="Use an account without --owner."
        )
    if rule.all_tenants and who.scope != DEFAULT_SCOPE:
        raise ForbiddenError(
            f"`{request}` concerns all tenants",
            seen=who.scope.tenant,
            remedy="Use an operator account of the default tenant.",
        )
    return rule
