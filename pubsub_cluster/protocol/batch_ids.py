"""The forms of the ids that clients make: a random prefix and a count."""

import re

HTTP_PUBLISHER = "http:"  # and `Caller.sender`
counted_batch = re.compile(r"(b-[0-9a-f]{16})-([1-9][0-9]{0,17})").fullmatch
counted_request = re.compile(r"([0-9a-f]{16})-([1-9][0-9]{0,17})").fullmatch


def is_generated(batch_id: str, request: str) -> bool:
    """Return whether a batch id is its client's. A caller's own may have the form, but not the prefix."""
    return counted_batch(batch_id) is not None and request.startswith(batch_id[2:19])
