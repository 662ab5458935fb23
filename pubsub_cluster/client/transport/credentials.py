"""An account's secrets: reading them and presenting them to the cluster."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec
import zmq

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.tenants import check_label
from pubsub_cluster.protocol.access import TENANT_FRAME, TEST_TENANT_PREFIX, TOKEN_FRAME

type Credentials = Mapping[str, Any] | str | os.PathLike[str]
FILE_SIZE_BYTES_MAX = 1 << 16
_KEY_OPTIONS = {
    "server_key": zmq.CURVE_SERVERKEY,
    "public_key": zmq.CURVE_PUBLICKEY,
    "secret_key": zmq.CURVE_SECRETKEY,
}
_REMEDY = "Use the output of `pubsub-cluster account add --json`."
_PERMISSION_REMEDY = (
    "Add this user to the group of the file and its folder (`usermod -aG GROUP USER`; in a container, "
    "`--group-add`), and start the program again."
)


@dataclass(frozen=True)
class Login:
    """CURVE socket options for TCP, or the frame that precedes each message."""

    options: Mapping[int, bytes] = field(default_factory=dict, repr=False)
    frame: bytes | None = field(default=None, repr=False)


NO_LOGIN = Login()


def login_for(endpoint: str, credentials: Credentials | None, token: str | None, tenant: str | None) -> Login:
    """Return how to present a client's arguments at an endpoint, or raise `CallerError`."""
    if sum(given is not None for given in (credentials, token, tenant)) > 1:
        raise CallerError(
            "give only one of credentials, token and tenant", remedy="An account has one tenant."
        )
    is_local = str(endpoint).startswith("ipc://")
    if credentials is not None:
        fields = credentials if isinstance(credentials, Mapping) else _read(credentials)
        if not is_local:
            return Login({option: _key(fields, name) for name, option in _KEY_OPTIONS.items()})
        token = _text(fields, "token")
    if token is None and tenant is None:
        return NO_LOGIN
    if not is_local and not str(tenant).startswith(TEST_TENANT_PREFIX):
        raise CallerError(
            "a token or a tenant can be given only on the local socket",
            seen=endpoint,
            remedy="Over TCP, give the account's credentials.",
        )
    if token is not None:
        return Login(frame=TOKEN_FRAME + token.encode(errors="replace"))
    return Login(frame=TENANT_FRAME + check_label(tenant, "tenant").encode())


def _read(path: str | os.PathLike[str]) -> dict[str, Any]:
    # Errors show neither the contents nor the path, which may be a secret passed by mistake.
    try:
        with open(os.path.expanduser(path), "rb") as file:
            return msgspec.json.decode(
                file.read(FILE_SIZE_BYTES_MAX).decode("utf-8-sig"), type=dict[str, Any]
            )
    except OSError as error:
        remedy = _PERMISSION_REMEDY if isinstance(error, PermissionError) else _REMEDY
        raise CallerError("the credentials file cannot be read", seen=error.strerror, remedy=remedy) from None
    except ValueError, RecursionError, msgspec.DecodeError:
        raise CallerError("the credentials file is not a JSON object in UTF-8", remedy=_REMEDY) from None


def _text(fields: Mapping[str, Any], name: str) -> str:
    if not isinstance(value := fields.get(name), str):
        raise CallerError(f"the credentials have no `{name}`", remedy=_REMEDY)
    return value


def _key(fields: Mapping[str, Any], name: str) -> bytes:
    key = _text(fields, name).encode(errors="replace")
    try:
        zmq.curve_public(key)  # checks the length and the encoding
    except ValueError, zmq.ZMQError:
        raise CallerError(f"`{name}` in the credentials is not a CURVE key", remedy=_REMEDY) from None
    return key
