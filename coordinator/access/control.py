"""Authenticates and authorises every request.

Each request and each notification is checked against the current accounts, so a revocation also ends the
rights of open connections. The right to publish is cached until the accounts change.
"""

import math
import time
from collections.abc import Mapping
from typing import Any

from pubsub_cluster.base.errors import AuthenticationError, PubSubError
from pubsub_cluster.base.tenants import Scope, check_label
from pubsub_cluster.coordinator.access.accounts import Accounts, is_expired
from pubsub_cluster.coordinator.access.audit import AuditLog
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Permission, Principal, authorise
from pubsub_cluster.coordinator.transport.peers import KEY, LOCAL, OPEN_TCP, TOKEN, split_identity
from pubsub_cluster.protocol.access import TEST_TENANT_PREFIX
from pubsub_cluster.protocol.messages import Message, PublishRequest

PUBLISHERS_MAX = 4_096


class AccessControl:
    """Maps credentials (`coordinator.transport.peers`) to principals and applies the rules."""

    def __init__(self, accounts: Accounts, has_test_tenants: bool = False) -> None:
        self._has_test_tenants = has_test_tenants
        self.accounts = accounts
        self.audit = AuditLog()
        self._index_accounts()

    def principal(self, credential: bytes) -> Principal | None:
        """Return who holds a credential; None if it is not valid now."""
        kind, value = credential[:1], credential[1:].decode(errors="replace")
        if kind == LOCAL:
            return LOCAL_OWNER._replace(scope=Scope(check_label(value, "tenant"))) if value else LOCAL_OWNER
        if kind == OPEN_TCP:
            is_for_tests = self._has_test_tenants and self.accounts.server_key is None
            if not (is_for_tests and value.startswith(TEST_TENANT_PREFIX)):
                return None
            return Principal(scope=Scope(check_label(value, "tenant")))
        name = self._names[kind].get(value)
        if name is None or is_expired(account := self.accounts.by_name[name], time.time()):
            return None
        return Principal(name, frozenset(account.roles), Scope(account.tenant, account.owner))

    def is_valid(self, credential: bytes) -> bool:
        """Return whether notifications may still be sent to the holder of a credential."""
        return credential == LOCAL or self.principal(credential) is not None

    def admit_key(self, public_key: bytes, address: str) -> bool:
        """Decide a CURVE handshake."""
        if not (is_known := self.is_valid(KEY + public_key)):
            self.audit.denied(address, "a connection", f"unknown key {public_key.decode()}")
        return is_known

    def check(self, identity: bytes, message: Message | PublishRequest, permission: Permission) -> Principal:
        """Return the sender of a permitted request; raise `AuthenticationError` or `ForbiddenError`."""
        known = self._publishers.get(identity) if type(message) is PublishRequest else None
        if known is not None and time.time() < known[1]:
            return known[0]
        credential = split_identity(identity)[0]
        who = LOCAL_OWNER if credential == LOCAL else self.principal(credential)
        if who is None and credential.startswith(OPEN_TCP):
            raise AuthenticationError(
                "without a key, this port serves only the tenants of tests",
                limit=f"names that begin with {TEST_TENANT_PREFIX}",
                remedy="Use the fixtures `pubsub_client` or `pubsub_options`, or add an account.",
            )
        if who is None:
            raise AuthenticationError(
                "the credentials are unknown, revoked or expired",
                remedy="The cluster's owner can issue new ones with `pubsub-cluster account`.",
            )
        authorise(who, permission)
        if isinstance(message, PublishRequest):
            if len(self._publishers) >= PUBLISHERS_MAX:
                self._publishers.clear()
            expires_at = None if who.account is None else self.accounts.by_name[who.account].expires_at
            self._publishers[identity] = who, math.inf if expires_at is None else expires_at
        elif permission.rule.is_logged:
            self.audit.action(who.label, permission.request, message.header)
        return who

    def denied(self, identity: bytes, request: str, error: PubSubError) -> None:
        """Log a request that was refused for lack of rights."""
        try:
            who = self.principal(split_identity(identity)[0])
        except PubSubError:  # it may not name its tenant
            who = None
        self.audit.denied("an unknown client" if who is None else who.label, request, error.condition)

    def change(self, header: Mapping[str, Any]) -> dict[str, Any]:
        """Carry out an `account` request."""
        answer = self.accounts.answer(header)
        self._index_accounts()
        return answer

    def status(self, listen: str | None) -> dict[str, Any]:
        """Return the status fields; ``tcp`` is ``off``, ``curve``, or ``open`` to the tenants of tests."""
        tcp = "off" if listen is None else "open" if self.accounts.server_key is None else "curve"
        counts = {"accounts": len(self._names[KEY]), "denied": self.audit.denied_count}
        return {"tcp": tcp, "listen": listen, **counts}

    def _index_accounts(self) -> None:
        self._publishers: dict[bytes, tuple[Principal, float]] = {}  # who may publish, and until when
        accounts = self.accounts.by_name.items()
        self._names: dict[bytes, dict[str, str]] = {
            TOKEN: {one.token_hash: name for name, one in accounts},
            KEY: {one.public_key: name for name, one in accounts if one.public_key},
        }
