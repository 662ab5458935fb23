"""The headers of Standard Webhooks (https://www.standardwebhooks.com), with symmetric signatures."""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Iterable, Sequence

SECRET_PREFIX = "whsec_"


def message_id(token: str, sequences: Sequence[int]) -> str:
    """Return an id that depends only on a queue's token and on which of its notifications are sent."""
    if len(sequences) == 1:
        return f"msg_{token}_{sequences[0]}"
    digest = hashlib.blake2b(",".join(map(str, sorted(sequences))).encode(), digest_size=16)
    return f"msg_{token}_b{digest.hexdigest()}"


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
