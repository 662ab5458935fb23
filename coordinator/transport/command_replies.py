"""Gives a resent command the reply to the first one, instead of carrying it out again.

A client resends a request whose reply it has not seen. Rotating a secret twice, for example, would revoke the
secret that is in use. Handlers need not know about this: the router registers each command, and their replies
pass through `CommandReplies`, whether they are sent at once or after a write.

Publications and changes of subscriptions use `reply_cache` instead, which also knows their content. The reply
to a ``receive`` is not kept, because its lease may end: `Consumers` makes it again.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass

import msgspec
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.coordinator.transport.reply_cache import REPLIES_MAX, REPLIES_SIZE_BYTES_MAX
from pubsub_cluster.protocol.messages import Buffer, Message, Op

KEPT_S = 600.0
"""Longer than a client resends. After this time, a script may use the same request ids again."""

Transmit = Callable[[bytes, Sequence[Buffer]], bool]


class _ReplyHeader(msgspec.Struct):
    request: str
    ok: bool = False


_read_header = msgspec.json.Decoder(_ReplyHeader).decode


@dataclass(slots=True)
class _Command:
    op: str
    key: tuple[Hashable, int]  # the sender, and a hash of the header
    identity: bytes  # the last connection that has sent it
    at_s: float
    frames: Sequence[bytes] = ()  # the reply, once there is one


class CommandReplies:
    """The commands in progress, and the replies to recent ones that succeeded.

    Parameters
    ----------
    send : callable
        ``send(identity, frames)`` sends a reply or drops it.
    offer : callable
        The same, but it returns whether the connection took the reply, and may raise `ConnectionError`.
    """

    def __init__(self, send: Callable[[bytes, Sequence[Buffer]], None], offer: Transmit) -> None:
        self._send, self._offer = send, offer
        # By op, so that frequent ops cannot push out the replies of rare ones.
        self._answered: defaultdict[str, RecentCache[_Command]] = defaultdict(
            lambda: RecentCache(REPLIES_MAX, REPLIES_SIZE_BYTES_MAX)
        )
        self._in_progress: dict[Hashable, _Command] = {}
        self._by_request: dict[tuple[bytes, str], _Command] = {}  # as its handler will address the reply

    def begin(self, sender: Hashable, identity: bytes, message: Message, now_s: float) -> bool:
        """Return True for a new command, which the caller must carry out; a resent one is answered here."""
        try:
            key = sender, hash(orjson.dumps(message.header))
        except orjson.JSONEncodeError:
            raise ProtocolError("the request is nested too deeply", remedy="Check its fields.") from None
        if (command := self._answered[message.op].get(key)) is not None:
            self._send(identity, command.frames)
        elif (command := self._in_progress.get(key)) is not None:
            command.identity = identity
        elif (identity, message.request) not in self._by_request:  # or its replies could not be told apart
            new = _Command(message.op, key, identity, now_s)
            self._in_progress[key] = self._by_request[identity, message.request] = new
        return command is None

    def send(self, identity: bytes, frames: Sequence[Buffer]) -> None:
        """Send the reply to any request. That of a command is kept, even if its connection has gone."""
        command, succeeded = self._finish(identity, frames)
        self._send(identity if command is None else command.identity, frames)
        if command is not None and succeeded:
            self._keep(command, frames)

    def offer(self, identity: bytes, frames: Sequence[Buffer]) -> bool:
        """As `send`, for a handler that undoes its command if the reply cannot be sent."""
        command, succeeded = self._finish(identity, frames)
        is_sent = self._offer(identity if command is None else command.identity, frames)
        if command is not None and succeeded and is_sent:
            self._keep(command, frames)
        return is_sent

    def tick(self, now_s: float) -> None:
        """Drop old replies."""
        for answered in self._answered.values():
            while (oldest := answered.oldest()) is not None and oldest.at_s < now_s - KEPT_S:
                answered.drop_oldest()

    def _finish(self, identity: bytes, frames: Sequence[Buffer]) -> tuple[_Command | None, bool]:
        if not self._by_request:
            return None, False
        header = _read_header(frames[1])
        if (command := self._by_request.pop((identity, header.request), None)) is not None:
            del self._in_progress[command.key]
        return command, header.ok

    def _keep(self, command: _Command, frames: Sequence[Buffer]) -> None:
        if command.op != Op.RECEIVE and (size_bytes := sum(map(len, frames))) <= REPLIES_SIZE_BYTES_MAX // 4:
            command.frames = list(map(trimmed, frames))
            self._answered[command.op].add(command.key[0], command.key, command, size_bytes)
