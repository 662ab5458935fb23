"""Who sends a request, and the rules that requests declare for their senders."""

from typing import Any, NamedTuple

from pubsub_cluster.base.errors import CallerError, ForbiddenError
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, Scope, qualified
from pubsub_cluster.protocol.access import Role


class Principal(NamedTuple):
    """The sender of a request; without `account`, the local owner or a test in its own tenant."""

    account: str | None = None
    roles: frozenset[Role] = frozenset(Role)
    scope: Scope = DEFAULT_SCOPE
    is_local_owner: bool = False

    @property
    def label(self) -> str:
        """A description for the log."""
        if self.account is not None:
            return f"account {self.account}"
        return "the local owner" if self.is_local_owner else f"a test in the tenant {self.scope.tenant}"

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

    @property
    def may_take_records(self) -> bool:
        """Whether multicast is allowed: a record shows its event and matches to every reader."""
        return self.is_local_owner and self.scope == DEFAULT_SCOPE


LOCAL_OWNER = Principal(is_local_owner=True)


class Rule(NamedTuple):
    """The roles that may send a request, and how much of the cluster the account must be entitled to."""

    roles: frozenset[Role]
    all_owners: bool = False  # not for an account that is bound to one owner
    all_tenants: bool = False  # only for accounts of the default tenant
    is_logged: bool = False


class Permission(NamedTuple):
    """A rule, and what errors and the log call the request that it applies to."""

    request: str
    rule: Rule


ANYONE = Rule(frozenset(Role))
PUBLISHER = Rule(frozenset({Role.PUBLISHER}))
SUBSCRIBER = Rule(frozenset({Role.SUBSCRIBER}))
READER = Rule(frozenset({Role.SUBSCRIBER, Role.OPERATOR}))
OPERATOR = Rule(frozenset({Role.OPERATOR}), all_owners=True)
CLUSTER_VIEW = OPERATOR._replace(all_tenants=True)
CLUSTER_CHANGE = CLUSTER_VIEW._replace(is_logged=True)
LOCAL_ONLY = Rule(frozenset(), is_logged=True)
"""For requests that name files, reveal every tenant's subscriptions or end the service."""


def authorise(who: Principal, permission: Permission) -> None:
    """Raise `ForbiddenError` unless a sender has a permission."""
    request, rule = permission
    if who.is_local_owner:
        return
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
