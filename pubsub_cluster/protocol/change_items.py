"""Fast, typed parsing of subscribe, update and unsubscribe requests.

Expressions stay undecoded. A request with an unusual item falls back to `messages.parse_message`, which
reports malformed requests. Item values are validated later, when each item is processed.
"""

from typing import Annotated, Any

import msgspec

from pubsub_cluster.protocol.messages import (
    FRAME_COUNT_MAX,
    MAGIC,
    REQUEST_ID_SIZE_MAX,
    Buffer,
    Message,
    Op,
)

_RequestId = Annotated[str, msgspec.Meta(min_length=1, max_length=REQUEST_ID_SIZE_MAX)]
_NULL = msgspec.Raw(b"null")


class ChangeItem(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """An item of ``subscribe`` or ``update``; members that are absent are `msgspec.UNSET`.

    Only names are checked: a value may be anything that JSON has.
    """

    expr: msgspec.Raw
    id: Any = msgspec.UNSET
    owner: Any = msgspec.UNSET
    valid_from: Any = msgspec.UNSET
    valid_until: Any = msgspec.UNSET
    metadata: Any = msgspec.UNSET
    enabled: Any = msgspec.UNSET
    if_revision: Any = msgspec.UNSET
    clear_when: msgspec.Raw | msgspec.UnsetType = msgspec.UNSET
    queue: Any = msgspec.UNSET
    join: Any = msgspec.UNSET

    def body(self) -> dict[str, Any]:
        """Return the members that are given; the expressions as they came."""
        body: dict[str, Any] = {"expr": self.expr}
        # Unrolled for speed: this runs for every line of a bulk load.
        if self.id is not msgspec.UNSET:
            body["id"] = self.id
        if self.owner is not msgspec.UNSET:
            body["owner"] = self.owner
        if self.valid_from is not msgspec.UNSET:
            body["valid_from"] = self.valid_from
        if self.valid_until is not msgspec.UNSET:
            body["valid_until"] = self.valid_until
        if self.metadata is not msgspec.UNSET:
            body["metadata"] = self.metadata
        if self.enabled is not msgspec.UNSET:
            body["enabled"] = self.enabled
        if self.if_revision is not msgspec.UNSET:
            body["if_revision"] = self.if_revision
        if self.clear_when is not msgspec.UNSET:
            body["clear_when"] = None if self.clear_when == _NULL else self.clear_when
        if self.queue is not msgspec.UNSET:
            body["queue"] = self.queue
        if self.join is not msgspec.UNSET:
            body["join"] = self.join
        return body


class _Change(msgspec.Struct, tag_field="op", forbid_unknown_fields=True):
    request: _RequestId


class _Subscribe(_Change, tag=Op.SUBSCRIBE.value):
    items: list[ChangeItem]
    retained: Any = msgspec.UNSET


class _Update(_Change, tag=Op.UPDATE.value):
    items: list[ChangeItem]


class _Unsubscribe(_Change, tag=Op.UNSUBSCRIBE.value):
    ids: list[str]


_decode = msgspec.json.Decoder(_Subscribe | _Update | _Unsubscribe).decode


def parse_change(frames: list[Buffer]) -> Message | None:
    """Parse a subscription change, with items as `ChangeItem`.

    Returns None for other, unusual or malformed messages; use `parse_message` for those.
    """
    if not 2 <= len(frames) <= FRAME_COUNT_MAX or frames[0] != MAGIC:
        return None
    try:
        header = _decode(frames[1])
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return None
    buffers = frames[2:]
    if isinstance(header, _Unsubscribe):
        return Message(Op.UNSUBSCRIBE.value, header.request, {"ids": header.ids}, buffers)
    op = Op.SUBSCRIBE if isinstance(header, _Subscribe) else Op.UPDATE
    fields: dict[str, Any] = {"items": header.items}
    if isinstance(header, _Subscribe) and header.retained is not msgspec.UNSET:
        fields["retained"] = header.retained
    return Message(op.value, header.request, fields, buffers)
