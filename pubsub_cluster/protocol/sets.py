"""The fields and buffers of the `apply` request."""

from typing import Annotated

import msgspec

from pubsub_cluster.protocol.change_items import ChangeItem

DIGEST_BITS = 53  # exact as a JSON number in any language
APPLY_SIZE_BYTES_MAX = 1 << 30
REPORTED_MAX = 1_000
"""Errors, and warnings of each kind, in a reply."""


class ApplyFields(msgspec.Struct, frozen=True):
    """The header. `size` and `checksum` describe the set as it must be afterwards."""

    name: str
    size: Annotated[int, msgspec.Meta(ge=0)]
    checksum: Annotated[int, msgspec.Meta(ge=0)]
    dry_run: bool = False
    adopt: bool = False
    if_tag: str | None = None  # the `set_tag` that it must have before


def set_tag(size: int, checksum: int) -> str:
    """Return a text that changes with a set's rules; it is empty if the set does not exist."""
    return f"{size}-{checksum:x}" if size else ""


class ApplyPart(msgspec.Struct, forbid_unknown_fields=True):
    """One buffer: ids to remove, and subscriptions to add or replace, each after its digest."""

    remove: list[str] = []
    put: list[tuple[Annotated[int, msgspec.Meta(ge=1, lt=1 << DIGEST_BITS)], ChangeItem]] = []
