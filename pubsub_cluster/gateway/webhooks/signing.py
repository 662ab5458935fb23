"""The headers of Standard Webhooks (https://www.standardwebhooks.com), with symmetric signatures."""

import base64
import hashlib
import hmac
from collections.abc import Iterable, Sequence
from itertools import zip_longest

SECRET_PREFIX = "whsec_"


def message_id(token: str, sequences: Sequence[int], nonces: Sequence[int] = ()) -> str:
    """Return an id that depends only on a queue's token and on which of its notifications are sent.

    Notifications that an earlier release stored have no nonce, and keep the ids that it gave them.
    """
    pairs = sorted(zip_longest(sequences, nonces, fillvalue=0))
    keys = [f"{sequence}_{nonce:x}" if nonce else str(sequence) for sequence, nonce in pairs]
    if len(keys) == 1:
        return f"msg_{token}_{keys[0]}"
    return f"msg_{token}_b{hashlib.blake2b(','.join(keys).encode(), digest_size=16).hexdigest()}"


class Signer:
    """Signs with the first secret, and until `previous_until` with the one that it replaced too."""

    def __init__(self, secrets: Iterable[str], previous_until: float) -> None:
        self._previous_until = previous_until
        keys = (base64.b64decode(secret.removeprefix(SECRET_PREFIX)) for secret in secrets)
        self._keyed = [hmac.new(key, digestmod="sha256") for key in keys]

    def headers(self, identifier: str, timestamp_s: int, body: bytes) -> dict[str, str]:
        """Return the headers for one attempt."""
        signed, signatures = f"{identifier}.{timestamp_s}.".encode() + body, []
        for keyed in self._keyed if timestamp_s < self._previous_until else self._keyed[:1]:
            mac = keyed.copy()
            mac.update(signed)
            signatures.append("v1," + base64.b64encode(mac.digest()).decode())
        return {
            "webhook-id": identifier,
            "webhook-timestamp": str(timestamp_s),
            "webhook-signature": " ".join(signatures),
        }
