"""Multipart messages: several requests or replies in one ZeroMQ message.

Per-message overhead dominates for small messages, so those ready for the same connection are combined:
headers in a list, buffers in one frame. Clients opt in to multipart replies in ``hello``.
"""

from collections.abc import Sequence
from typing import Any, Literal

import msgspec
import orjson

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.protocol.messages import (
    ERROR,
    FRAME_COUNT_MAX,
    FRAME_SLACK_BYTES,
    MAGIC,
    REPLY,
    Buffer,
    Message,
    parse_message,
)

REPLIES, REQUESTS = "replies", "requests"
REPLIES_SIZE_BYTES_MAX = 96 << 10
"""Maximum buffer bytes in a multipart reply; holding one part keeps them all in memory."""
REQUESTS_SIZE_BYTES_MAX = 512 << 10
"""Bytes of requests that a client sends in one message; a larger one goes alone."""
REQUESTS_MAX = 256
"""Requests that the cluster takes in one message."""


class _Requests(msgspec.Struct, forbid_unknown_fields=True):
    op: Literal["requests"]
    sizes: list[list[int]]
    requests: list[msgspec.Raw]


class _Replies(msgspec.Struct):
    op: Literal["replies"]
    sizes: list[list[int]]
    replies: list[dict[str, Any]]


_REPLY_START = b'{"op":"reply",'  # a decoder that fails costs more than one that succeeds
_requests = msgspec.json.Decoder(_Requests).decode
_replies = msgspec.json.Decoder(_Replies).decode


def multipart_frames(op: str, messages: Sequence[Sequence[Buffer]]) -> list[Buffer]:
    """Combine messages, each given as its frames, into one multipart message.

    Parameters
    ----------
    op : str
        `REPLIES` or `REQUESTS`.
    messages : sequence of frames
        Their buffers are bytes, or views of them.
    """
    sizes = [[len(buffer) for buffer in message[2:]] for message in messages]
    parts: list[Buffer] = []
    for message in messages:
        for buffer in message[2:]:
            parts.append(buffer)
            if len(buffer) & 7:
                parts.append(bytes(-len(buffer) & 7))
    return packed_multipart_frames(op, [message[1] for message in messages], sizes, parts)


def packed_multipart_frames(
    op: str, headers: Sequence[Buffer], sizes: Sequence[Sequence[int]], parts: Sequence[Buffer]
) -> list[Buffer]:
    """Like `multipart_frames`, for buffers of `sizes` that are padded already and together make `parts`."""
    name = op.encode()
    header = b'{"op":"%b","sizes":%b,"%b":[%b]}' % (name, orjson.dumps(sizes), name, b",".join(headers))
    return [MAGIC, header, parts[0] if len(parts) == 1 else b"".join(parts)]


def parse_requests(frames: Sequence[Buffer]) -> list[list[Buffer]] | None:
    """Split a multipart request into the frames of each request; return None for other messages.

    Raises
    ------
    ProtocolError
        The contents do not match the header.
    """
    if len(frames) < 2 or frames[0] != MAGIC:
        return None
    try:
        header = _requests(frames[1])
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return None
    if len(header.sizes) != len(header.requests) or len(header.requests) > REQUESTS_MAX:
        raise ProtocolError(
            "a multipart message has too many requests, or not one `sizes` entry per request",
            seen=[len(header.requests), len(header.sizes)],
            limit=REQUESTS_MAX,
        )
    buffer_count = sum(map(len, header.sizes))
    if buffer_count > FRAME_COUNT_MAX:  # a view takes about 100 times the memory of its size in JSON
        raise ProtocolError(
            "a multipart message has too many buffers", seen=buffer_count, limit=FRAME_COUNT_MAX
        )
    buffers = _buffers_of(frames[2:], header.sizes)
    return [[MAGIC, bytes(request), *mine] for request, mine in zip(header.requests, buffers, strict=True)]


def parse_replies(frames: Sequence[Buffer]) -> list[Message]:
    """Parse a message from the cluster: return the replies in a multipart message, or else the message.

    Raises
    ------
    ProtocolError
        The message is malformed.
    """
    header = None
    if len(frames) == 3 and frames[0] == MAGIC and frames[1][: len(_REPLY_START)] != _REPLY_START:
        try:
            header = _replies(frames[1])
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            header = None
    if header is None or len(header.replies) != len(header.sizes):
        message = parse_message(frames)
        if message.op != REPLIES:
            return [message]
        raise ProtocolError(
            "a multipart reply needs `replies` and `sizes` lists of equal length, and one frame of buffers"
        )
    messages = []
    for reply, buffers in zip(header.replies, _buffers_of(frames[2:], header.sizes), strict=True):
        op, request = reply.get("op"), reply.get("request")
        if op not in (REPLY, ERROR) or type(request) is not str:
            raise ProtocolError("a multipart reply contains an invalid reply header", seen=reply)
        messages.append(Message(op, request, reply, buffers))
    return messages


def _buffers_of(frames: Sequence[Buffer], sizes: list[list[int]]) -> list[list[Buffer]]:
    """Return the buffers of each message that shares a frame with others."""
    if len(frames) != 1:
        raise ProtocolError(
            "a multipart message must have its buffers in one frame", seen=len(frames), limit=1
        )
    view, at = memoryview(frames[0]), 0
    end = view.nbytes
    found = []
    for buffer_sizes in sizes:
        buffers: list[Buffer] = []
        for size_bytes in buffer_sizes:
            if not 0 <= size_bytes <= end - at:
                raise ProtocolError("a buffer does not fit into the frame", seen=size_bytes, limit=end - at)
            buffers.append(view[at : at + size_bytes])
            at += (size_bytes + 7) & -8
        found.append(buffers)
    if at != end:
        raise ProtocolError("the sizes do not fill the frame", seen=at, limit=end)
    return found


def frame_size_bytes_max(batch_size_bytes_max: int) -> int:
    """Return the size of the largest frame that a cluster takes. A larger one ends the connection."""
    return max(batch_size_bytes_max, REQUESTS_SIZE_BYTES_MAX) + FRAME_SLACK_BYTES
