"""How tenants share one catalogue and one index.

Ids, owners and publishers are stored *qualified*: prefixed with their tenant. The default tenant has no
prefix, so every stored format carries tenants without a field for them. A named tenant's subscriptions also
get an equality on a reserved attribute, which workers set on each event.
"""

import functools
import hashlib
import re
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import CallerError

DEFAULT_TENANT = "default"
MARK = "\x1e\x1f"
"""Starts a qualified name. Clients cannot use names that start with it."""
TENANT_ATTRIBUTE = f"{MARK}tenant"
SHARED = -1
"""In place of a tenant's key: several tenants use something."""
_LABEL = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}")
_PREFIX = re.compile(f"{MARK}({_LABEL.pattern})/")


class Scope(NamedTuple):
    """What a request can see: one tenant, or one of its owners."""

    tenant: str = DEFAULT_TENANT
    owner: str | None = None

    def has_owner(self, stored: str) -> bool:
        """Return whether a qualified owner is in the scope."""
        return tenant_of(stored) == self.tenant and self.owner in (None, unqualified(stored))


DEFAULT_SCOPE = Scope()


def check_label(name: Any, what: str) -> str:
    """Return a valid tenant or account name, or raise `CallerError`."""
    if not isinstance(name, str) or not _LABEL.fullmatch(name):
        raise CallerError(
            f"invalid {what} name",
            seen=name,
            limit="1 to 64 ASCII letters, digits and _ . @ -, starting with a letter or digit",
        )
    return name


def prefix_of(tenant: str) -> str:
    """Return the ASCII prefix of a tenant's stored names."""
    return "" if tenant == DEFAULT_TENANT else f"{MARK}{tenant}/"


def qualified[Name](tenant: str, name: Name) -> Name | str:
    """Return a client's name as it is stored. Other values pass through, for `check_name` to refuse.

    Raises
    ------
    CallerError
        The name starts with `MARK`.
    """
    if not isinstance(name, str) or not name:
        return name
    if name.startswith(MARK):
        raise CallerError("names that start with U+001E U+001F are reserved", remedy="Choose another name.")
    return prefix_of(tenant) + name


def unqualified(stored: str) -> str:
    """Return a stored name as its tenant knows it."""
    found = stored.startswith(MARK) and _PREFIX.match(stored)
    return stored[found.end() :] if found else stored


def tenant_of(stored: str) -> str:
    """Return the tenant of a stored name."""
    found = stored.startswith(MARK) and _PREFIX.match(stored)
    return found[1] if found else DEFAULT_TENANT


@functools.lru_cache(maxsize=1 << 14)
def tenant_key(tenant: str) -> int:
    """Return the value of `TENANT_ATTRIBUTE`; 0 for the default tenant. Snapshots store it.

    It is a number because ``ANY ATTRIBUTE`` would see a string, and a hash so that no table must be stored.
    """
    if tenant == DEFAULT_TENANT:
        return 0
    return 1 + (int.from_bytes(hashlib.sha256(tenant.encode()).digest()[:8], "little") >> 2)
