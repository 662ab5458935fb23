"""The *identity* of a client connection: how it authenticated, followed by its ZeroMQ routing id.

Listeners and deferred replies are keyed by identity, so each stays tied to the credential that asked for it.
"""

from pubsub_cluster.protocol.access import TENANT_FRAME, TOKEN_FRAME, token_hash
from pubsub_cluster.protocol.messages import Buffer

# A credential is one of these bytes, followed by a tenant, a token's hash, a test's tenant, or a public key.
LOCAL, TOKEN, OPEN_TCP, KEY = b"L", b"T", b"O", b"K"
_FRAME_SIZE_BYTES_MAX = 200  # more than any valid token or tenant


def identity_of(credential: bytes, route: bytes) -> bytes:
    """Combine a credential and a routing id."""
    return b"%c%b%b" % (len(credential), credential, route)


def split_identity(identity: bytes) -> tuple[bytes, bytes]:
    """Return the credential and the routing id."""
    stop = 1 + identity[0]
    return identity[1:stop], identity[stop:]


def take_local_credential(frames: list[Buffer]) -> bytes:
    """Return the credential of a message on the local socket, and remove its frame if it has one."""
    first = bytes(frames[0][:_FRAME_SIZE_BYTES_MAX]) if frames else b""
    if not first.startswith((TOKEN_FRAME, TENANT_FRAME)):
        return LOCAL
    del frames[0]
    value = first.partition(b" ")[2]
    return TOKEN + token_hash(value).encode() if first.startswith(TOKEN_FRAME) else LOCAL + value


def take_open_credential(frames: list[Buffer]) -> bytes:
    """Return the credential of a message on a port without keys, and remove a tenant's frame."""
    first = bytes(frames[0][:_FRAME_SIZE_BYTES_MAX]) if frames else b""
    if not first.startswith(TENANT_FRAME):
        return OPEN_TCP
    del frames[0]
    return OPEN_TCP + first.removeprefix(TENANT_FRAME)
