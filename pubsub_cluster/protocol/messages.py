"""Builds and parses the messages between clients and the coordinator. Does no I/O.

A message is a list of frames: the magic ``PSC1``, a JSON header object, then raw buffers that the header
describes. A malformed message raises `ProtocolError`. Each request is declared in `coordinator.requests`.
"""

import enum
from collections.abc import Collection, Mapping, Sequence
from typing import Annotated, Any, Literal, NamedTuple, TypeAlias

import msgspec
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import ProtocolError, PubSubError
from pubsub_cluster.base.tenants import MARK
from pubsub_cluster.language.record import CHANGEABLE_KEYS, OPTIONAL_KEYS

MAGIC = b"PSC1"
CONNECTION_MARK = ";connection="  # in `hello`, between a client's id and the number of its connection
PROTOCOL_VERSION = 1
# Magic, header, and five buffers (valid, list offsets, values, text offsets, text) for each of 4,096 columns.
FRAME_COUNT_MAX = 2 + 5 * 4096
# Above this, putting buffers into one frame costs more than their frames do.
PACKED_SIZE_BYTES_MAX = 4 << 20
REPLY_FRAME_SIZE_BYTES_MAX = 1 << 28  # clients drop the connection on a larger frame
# Allowance above `Limits.batch_size_bytes_max` for frames that are not batch buffers.
FRAME_SLACK_BYTES = 1 << 16
REQUEST_ID_SIZE_MAX = 256

Buffer: TypeAlias = bytes | bytearray | memoryview


class Op(enum.StrEnum):
    """Request types."""

    HELLO = "hello"
    PING = "ping"
    SUBSCRIBE = "subscribe"
    UPDATE = "update"
    UNSUBSCRIBE = "unsubscribe"
    DESCRIBE = "describe"
    LIST = "list"
    PUBLISH = "publish"
    LISTEN = "listen"
    UNLISTEN = "unlisten"
    ACKNOWLEDGE = "acknowledge"
    FORGET = "forget"
    ERASE = "erase"
    SAMPLE = "sample"
    CHANGES = "changes"
    ROWS = "rows"
    ORDERS = "orders"
    BOOKMARKS = "bookmarks"
    EXPLAIN = "explain"
    PREVIOUS = "previous"
    SEARCH = "search"
    HISTORY = "history"
    TAIL = "tail"
    STATUS = "status"
    STATS = "stats"
    TUNE = "tune"
    SCHEMA = "schema"
    RESIZE = "resize"
    BACKUP = "backup"
    RESTORE = "restore"
    VERIFY = "verify"
    SCRUB = "scrub"
    JOB = "job"
    STOP = "stop"
    WHOAMI = "whoami"
    ACCOUNT = "account"
    QUEUE = "queue"
    RECEIVE = "receive"
    SETTLE = "settle"
    APPLY = "apply"
    SETS = "sets"


class Answer(enum.StrEnum):
    """The level of detail in a publish reply."""

    HANDLES = "handles"
    COUNTS = "counts"
    NONE = "none"


REPLY = "reply"
ERROR = "error"
NOTIFY = "notify"
BULK = "bulk"
INVITE = "invite"
UNMATCHED = ""
"""The reserved owner name for events that matched no subscription."""
ALL_OWNERS = f"{MARK}*"
"""Stands for all owners of a tenant inside a client or the cluster. No owner can have this name."""
RULE_CHANGES = frozenset({Op.SUBSCRIBE, Op.UPDATE, Op.UNSUBSCRIBE, Op.APPLY})
TUNE_ACTIONS = ("show", "now", "set", "freeze", "thaw", "import_statistics", "clear_statistics")


class Fields(NamedTuple):
    """Names of an item's fields, or of a header's beside ``op`` and ``request``."""

    required: frozenset[str] = frozenset()
    optional: frozenset[str] = frozenset()


SUBSCRIBE_ITEM_FIELDS = Fields(frozenset({"expr"}), frozenset(OPTIONAL_KEYS))
UPDATE_ITEM_FIELDS = Fields(frozenset({"id"}), CHANGEABLE_KEYS | {"if_revision"})
RETAINED_DEFAULT, RETAINED_PER_REPLY_MAX = 100, 1_000
"""Default and maximum number of retained events returned for a new subscription."""
DESCRIBED_IDS_MAX = 1_000
"""Maximum ids per ``describe`` request, so that their metadata fits one reply."""
DESCRIBED_AT_LEAST = 100
"""Expressions are looked up on the disk, so a reply with them may end after this many ids."""
STATS_KINDS = ("subscription", "owner", "group")
COUNTED_ITEMS, COUNTED_ITEMS_MAX = 20, 1_000
"""Default and maximum number of items in a ``stats`` reply."""
SEARCH_LENGTH_MAX = 1_000
LISTED_MAX = 1_000
LISTED_SIZE_BYTES_MAX = 1 << 20
"""Limits per page: subscriptions, and approximate bytes. A single subscription may exceed the latter."""
INVITE_FIELDS = frozenset({"generation", "groups", "token"})
NOTIFY_FIELDS = frozenset({"owner", "durable", "publisher", "batch_id", "dropped", "events", "ended"})
BULK_FIELDS = frozenset({"publisher", "batch_id", "all", "durable"})
MISSED_MAX = 1 << 32
"""Lost notifications that one ``ping`` can report."""
ACKNOWLEDGED_MAX = 10_000
"""Receivers in one ``acknowledge``."""
WINDOW_DEFAULT, WINDOW_MAX = 1_000, 100_000
"""Default and maximum number of unacknowledged notifications for a durable receiver."""


class Message(NamedTuple):
    """A parsed message.

    Attributes
    ----------
    op : str
        An `Op` in requests; ``reply``, ``error`` or ``notify`` in what a cluster sends.
    request : str
        The request's id; empty in a notification, and in an error about a message without a readable one.
    header : dict
        The whole header.
    buffers : list of bytes-like
        The frames after the header.
    """

    op: str
    request: str
    header: dict[str, Any]
    buffers: list[Buffer]


def request_frames(
    op: Op, request: str, fields: Mapping[str, Any], buffers: Sequence[Buffer] = ()
) -> list[Buffer]:
    """Return the frames of a request; `fields` may hold `orjson.Fragment` values.

    Raises
    ------
    ProtocolError
        A field cannot be encoded, such as a lone surrogate or an integer beyond 64 bits.
    """
    return [MAGIC, as_json({"op": str(op), "request": request, **fields}), *buffers]


def as_json(value: Any) -> bytes:
    """Encode a value as JSON, or raise `ProtocolError`."""
    try:
        return trimmed(orjson.dumps(value))
    except orjson.JSONEncodeError as error:
        raise ProtocolError(
            "a request has a field that cannot be encoded as JSON",
            seen=str(error),
            limit="valid Unicode strings, 64-bit integers, lists, objects",
        ) from None


def query_words(text: Any) -> list[str]:
    """Split the ``text`` of `search` or `tail`. Quotes and backslashes are ignored, as syntaxes differ."""
    if not isinstance(text, str) or len(text) > SEARCH_LENGTH_MAX:
        raise ProtocolError(
            "`text` must be a string within the length limit", seen=text, limit=SEARCH_LENGTH_MAX
        )
    return text.casefold().replace("\\", "").replace('"', " ").replace("'", " ").split()


def reply_frames(request: str, fields: Mapping[str, Any], buffers: Sequence[Buffer] = ()) -> list[Buffer]:
    """Return the frames of a successful reply."""
    return [MAGIC, orjson.dumps({"op": REPLY, "request": request, "ok": True, **fields}), *buffers]


def error_frames(request: str, error: PubSubError) -> list[Buffer]:
    """Return the frames of an error reply."""
    return [MAGIC, orjson.dumps({"op": ERROR, "request": request, "error": error.to_dict()})]


def notify_frames(fields: Mapping[str, Any]) -> list[Buffer]:
    """Return the frames of a notification; its events may be `orjson.Fragment` values."""
    return [MAGIC, orjson.dumps({"op": NOTIFY, **fields})]


def bulk_frames(fields: Mapping[str, Any]) -> list[Buffer]:
    """Return the frames of a bulk push that precede its body."""
    return [MAGIC, orjson.dumps({"op": BULK, **fields})]


def invite_frames(generation: int, groups: Sequence[int], token: bytes) -> list[Buffer]:
    """Return the frames that invite a connection to groups."""
    fields = {"generation": generation, "groups": list(groups), "token": token.hex()}
    return [MAGIC, orjson.dumps({"op": INVITE, **fields})]


def parse_message(frames: Sequence[Buffer]) -> Message:
    """Parse a message.

    Raises
    ------
    ProtocolError
        Too few or too many frames, another magic, or a header that is no JSON object with a text ``op``
        and a text ``request`` (notifications have none). ``fields["request"]`` has the id where one was read.
    """
    if not 2 <= len(frames) <= FRAME_COUNT_MAX:
        raise ProtocolError(
            "a message must have a magic frame, a header frame and optional buffers",
            seen=len(frames),
            limit=f"2 to {FRAME_COUNT_MAX} frames",
        )
    if frames[0] != MAGIC:
        raise ProtocolError(
            "the first frame is not this protocol's magic",
            seen=repr(bytes(memoryview(frames[0])[:16])),
            limit=repr(MAGIC),
            remedy="Is this the client socket of a pubsub-cluster of the same version?",
        )
    try:
        # msgspec, not orjson: an integer constant beyond 64 bits must arrive as it is and be refused, where
        # orjson would turn it into a nearby float.
        header = msgspec.json.decode(frames[1])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError("the header frame is not JSON", seen=str(error)) from None
    if not isinstance(header, dict):
        raise ProtocolError("the header is not a JSON object", seen=type(header).__name__)
    request = header.get("request", "")
    if not isinstance(request, str):
        raise ProtocolError("the field `request` is not a string", seen=request)
    op = header.get("op")
    if not isinstance(op, str):
        raise ProtocolError("the field `op` is missing or not a string", seen=op, request=request)
    return Message(op, request, header, list(frames[2:]))


class PublishHeader(msgspec.Struct, forbid_unknown_fields=True):
    """The header of a publish request, with its long fields undecoded."""

    op: Literal["publish"]
    request: Annotated[str, msgspec.Meta(min_length=1, max_length=REQUEST_ID_SIZE_MAX)]
    batch: msgspec.Raw
    batch_id: Any
    publisher: Any
    answer: Any = Answer.HANDLES.value
    ids: Any = False
    at: Any = None
    valid_until: Any = None
    sizes: msgspec.Raw | msgspec.UnsetType = msgspec.UNSET
    dry_run: Any = False
    unopened: Any = None
    after: Any = None
    ordered: Any = True
    on_beat: Any = None


class PublishRequest(NamedTuple):
    """A parsed publish request.

    Attributes
    ----------
    op, request : str
    header : PublishHeader
    buffers : list of bytes-like
        The frames after the header.
    """

    op: str
    request: str
    header: PublishHeader
    buffers: list[Buffer]


_publish_header = msgspec.json.Decoder(PublishHeader).decode


def parse_publish(frames: list[Buffer]) -> PublishRequest | None:
    """Parse a publish request, leaving ``batch`` and ``sizes`` undecoded.

    These fields usually repeat, so the caller can cache them by their bytes. Returns None for other or
    malformed messages; use `parse_message` for those.
    """
    if not 2 <= len(frames) <= FRAME_COUNT_MAX or frames[0] != MAGIC:
        return None
    try:
        header = _publish_header(frames[1])
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return None
    return PublishRequest(header.op, header.request, header, frames[2:])


def packed(buffers: Sequence[Buffer]) -> tuple[list[int], bytes]:
    """Return the sizes of buffers and one frame with all of them, each at the next multiple of eight."""
    views = [memoryview(buffer) for buffer in buffers]
    parts: list[Buffer] = []
    for view in views:
        parts.append(view)
        if view.nbytes & 7:
            parts.append(bytes(-view.nbytes & 7))
    return [view.nbytes for view in views], b"".join(parts)


def unpacked(frames: Sequence[Buffer], sizes: Any) -> list[Buffer]:
    """Return the buffers that `packed` put into one frame, not copied.

    Raises
    ------
    ProtocolError
        Not one frame, or not of the sizes that its header says.
    """
    if not isinstance(sizes, list) or len(sizes) > FRAME_COUNT_MAX:
        raise ProtocolError("`sizes` is not a list of sizes", seen=type(sizes).__name__)
    if len(frames) != 1:
        raise ProtocolError("buffers described by `sizes` must be in one frame", seen=len(frames), limit=1)
    view, at = memoryview(frames[0]), 0
    found: list[Buffer] = []
    for size_bytes in sizes:
        if type(size_bytes) is not int or not 0 <= size_bytes <= view.nbytes - at:
            raise ProtocolError("`sizes` do not fit into the frame", seen=size_bytes, limit=view.nbytes - at)
        found.append(view[at : at + size_bytes])
        at += size_bytes + (-size_bytes & 7)
    if at != view.nbytes:
        raise ProtocolError("`sizes` do not fill the frame", seen=at, limit=view.nbytes)
    return found


def check_field_names(what: str, names: Collection[str], fields: Fields) -> None:
    """Raise `ProtocolError` when a required field is missing from `names` or one there is unknown."""
    missing = sorted(fields.required.difference(names))
    if missing:
        raise ProtocolError(f"{what} lacks the field `{missing[0]}`", seen=sorted(names))
    unknown = sorted(set(names) - fields.required - fields.optional)
    if unknown:
        raise ProtocolError(
            f"{what} has no field `{unknown[0]}`",
            seen=sorted(names),
            limit=sorted(fields.required | fields.optional),
        )
