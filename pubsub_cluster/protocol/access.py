"""Roles, quotas, and the frames with which a local client gives up the owner's rights.

Such a frame precedes the magic of every message. A login at the start would not do: after a restart ZeroMQ
reconnects silently and sends what it has queued, which would then run with the owner's rights.
"""

import enum
import hashlib
import os
import re
import secrets

TOKEN_FRAME = b"TOKEN "
"""Followed by a token: the request has the rights of that account."""
TENANT_FRAME = b"TENANT "
"""Followed by a tenant's name: the owner acts in that tenant."""
TEST_TENANT_PREFIX = "pytest-"
"""With an injected clock, a TCP port without accounts serves the tenants whose names begin so."""
QUOTAS = {
    "subscriptions": "live subscriptions",
    "bytes": "bytes in the ids, owners, expressions and metadata of live subscriptions",
    "event_rate": "published events per second",
    "durable_backlog": "unacknowledged durable notifications",
    "durable_bytes": "bytes of unacknowledged durable notifications",
    "pending_bytes": "bytes of the events that pending alarms and keyed digests keep",
}


class Role(enum.StrEnum):
    """What an account may do. No role includes another."""

    PUBLISHER = "publisher"
    SUBSCRIBER = "subscriber"
    OPERATOR = "operator"


def new_login_name() -> str:
    """Return a name for the account of a temporary token."""
    return f"login-{os.urandom(6).hex()}"


def is_login_name(name: str) -> bool:
    """Return whether `new_login_name` gives such names."""
    return re.fullmatch("login-[0-9a-f]{12}", name) is not None


def token_hash(token: bytes) -> str:
    """Return what is stored of a token. Tokens are random, so they need no salt or slow hash."""
    return hashlib.sha256(token).hexdigest()


def new_secrets() -> tuple[dict[str, str], dict[str, str]]:
    """Generate a key pair and a token; return what the cluster stores, and what only the user gets."""
    import zmq  # `--help` needs only the roles

    public_key, secret_key = (key.decode() for key in zmq.curve_keypair())
    token = f"psc_{secrets.token_urlsafe(32)}"
    public = {"public_key": public_key, "token_hash": token_hash(token.encode())}
    return public, {"secret_key": secret_key, "token": token}
