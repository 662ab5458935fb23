"""Accounts and quotas, and the `account` request that changes them.

The requester generates the secrets and sends only a public key and a hash. So the coordinator never stores
them, and a resent request is recognised by its hash.
"""

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import zmq

from pubsub_cluster.base.errors import CallerError, DuplicateIdError, LimitError, UnknownIdError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import check_label, qualified
from pubsub_cluster.coordinator.access.account_file import (
    SITE_ACCOUNT,
    Account,
    create_server_key,
    read_accounts,
    read_server_key,
    write_accounts,
)
from pubsub_cluster.language.names import check_name
from pubsub_cluster.protocol.access import QUOTAS, Role

ACTIONS = ("add", "list", "rotate", "revoke", "quota")
ACCOUNTS_MAX = 100_000


class Accounts:
    """The accounts of a data directory. Only the holder of its lock may change them.

    Attributes
    ----------
    by_name : dict of str to Account
    quotas : dict of str to dict
        By tenant, the limits that are set.
    server_key : bytes or None
        The cluster's secret key, from the first account on.
    was_site_revoked : bool
    """

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        stored = read_accounts(data_dir)
        self.by_name, self.quotas = stored.accounts, stored.quotas
        self.was_site_revoked = stored.was_site_revoked
        self.server_key = read_server_key(data_dir, stored)

    @property
    def public_key(self) -> str | None:
        """The cluster's key, as credentials name it."""
        return None if self.server_key is None else zmq.curve_public(self.server_key).decode()

    def bound_owners(self) -> dict[str, tuple[str, str]]:
        """Return the tenant and owner of each account that is bound to an owner, by its name."""
        return {name: (one.tenant, one.owner) for name, one in self.by_name.items() if one.owner}

    def answer(self, header: Mapping[str, Any]) -> dict[str, Any]:
        """Carry out an `account` request; on return the change is durable.

        Raises
        ------
        CallerError, StoreError
            No account is changed.
        """
        action, settings = header["action"], header.get("settings", {})
        if action not in ACTIONS:
            raise CallerError("unknown account action", seen=action, limit=ACTIONS)
        if not isinstance(settings, dict):
            raise CallerError("`settings` must be an object", seen=type(settings).__name__)
        if action == "list":
            return {"accounts": [_described(*entry) for entry in sorted(self._current().items())]}
        if action == "quota":
            return self._set_quotas(check_label(header.get("name"), "tenant"), settings)
        name = check_label(header.get("name"), "account")
        if action == "add":
            return self._add(name, _validated(settings))
        accounts = self._current()
        if name not in accounts:
            raise UnknownIdError("no such account", seen=name, remedy="See `pubsub-cluster account list`.")
        account = accounts.pop(name)
        if action == "rotate":
            secrets = {field: settings.get(field) for field in ("public_key", "token_hash")}
            return self.put(name, _validated(msgspec.to_builtins(account) | secrets))
        self._save(accounts, self.quotas)
        return _described(name, account)

    def _current(self) -> dict[str, Account]:
        now_s = time.time()
        return {name: one for name, one in self.by_name.items() if not is_expired(one, now_s)}

    def _add(self, name: str, account: Account) -> dict[str, Any]:
        accounts = self._current()
        if accounts.get(name, account) != account:
            raise DuplicateIdError("this account exists", seen=name, remedy="Rotate it, or revoke it first.")
        if len(accounts) >= ACCOUNTS_MAX:
            raise LimitError(
                "too many accounts", limit=ACCOUNTS_MAX, remedy="Revoke some.", limit_name="ACCOUNTS_MAX"
            )
        return self.put(name, account)

    def put(self, name: str, account: Account) -> dict[str, Any]:
        """Add or replace an account durably, and return its description; raises `StoreError`."""
        described = self.describe(name, account)
        self._save({**self._current(), name: account}, self.quotas)
        return described

    def describe(self, name: str, account: Account) -> dict[str, Any]:
        """Return the public part of an account's credentials. The first one creates the cluster's key."""
        described = _described(name, account)
        if account.public_key is not None:
            self.server_key = self.server_key or create_server_key(self._data_dir)
            described["server_key"] = self.public_key
        return described

    def _set_quotas(self, tenant: str, changes: dict[str, Any]) -> dict[str, Any]:
        for name, value in changes.items():
            if name not in QUOTAS:
                raise CallerError("unknown quota", seen=name, limit=list(QUOTAS))
            if value is not None and (type(value) is not int or not 0 < value <= INT64_MAX):
                raise CallerError(f"invalid quota `{name}`", seen=value, limit="a positive integer, or none")
        limits = {name: value for name, value in (self.quotas.get(tenant, {}) | changes).items() if value}
        if changes:
            self._save(self.by_name, {**self.quotas, tenant: limits})
        return {"tenant": tenant, "quotas": dict.fromkeys(QUOTAS) | limits}

    def _save(self, accounts: dict[str, Account], quotas: dict[str, dict[str, int]]) -> None:
        was_site_revoked = self.was_site_revoked or (
            SITE_ACCOUNT in self.by_name and SITE_ACCOUNT not in accounts
        )
        write_accounts(self._data_dir, accounts, quotas, self.server_key, was_site_revoked)
        self.by_name, self.quotas, self.was_site_revoked = accounts, quotas, was_site_revoked


def is_expired(account: Account, now_s: float) -> bool:
    """Return whether a temporary token has run out."""
    return account.expires_at is not None and now_s >= account.expires_at


def _validated(settings: dict[str, Any]) -> Account:
    try:
        account = msgspec.convert(settings, Account)
    except msgspec.ValidationError as error:
        raise CallerError("invalid account", seen=str(error), remedy=f"Roles: {', '.join(Role)}.") from None
    check_label(account.tenant, "tenant")
    if account.owner is not None:
        check_name(qualified(account.tenant, account.owner), what="owner", error=CallerError)
    if (account.public_key is None) == (account.expires_at is None):
        raise CallerError("an account needs a key, and a temporary token cannot have one")
    return account


def _described(name: str, account: Account) -> dict[str, Any]:
    fields = {field: getattr(account, field) for field in ("tenant", "owner", "public_key", "expires_at")}
    return {"name": name, "roles": sorted(set(map(str, account.roles))), **fields}
