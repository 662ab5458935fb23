"""Ends a connection cleanly when a request is answered before its body has been read.

Such a response says that the connection closes (RFC 9110, 10.1.1). Closing at once would reset it while the
client is still sending, and most clients then lose the response (RFC 9112, 9.6).
"""

import asyncio
import contextlib

from starlette.types import Message, Receive, Scope, Send

DISCARD_S_MAX = 30.0
PAUSE_S_MAX = 2.0


class Upload:
    """Stands between the server and one request, to know whether its body has been read.

    Attributes
    ----------
    is_response_open : bool
        All of the response has been sent but its end, which would close the connection.
    """

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._receive, self._send = receive, send
        self._is_unread = any(
            name == b"transfer-encoding" or (name == b"content-length" and int(value))
            for name, value in scope["headers"]
        )
        self.is_response_open = False

    async def receive(self) -> Message:
        """Return the server's next message."""
        message = await self._receive()
        self._is_unread = message.get("more_body", False)
        return message

    async def send(self, message: Message) -> None:
        """Pass on a part of the response."""
        if self._is_unread and message["type"] == "http.response.start":
            message = {**message, "headers": [*message["headers"], (b"connection", b"close")]}
        elif self._is_unread and not message.get("more_body"):
            message, self.is_response_open = {**message, "more_body": True}, True
        await self._send(message)

    async def discard(self) -> None:
        """Drop the rest of the body, for as long as it keeps coming and at most `DISCARD_S_MAX`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DISCARD_S_MAX):
                while self._is_unread:
                    async with asyncio.timeout(PAUSE_S_MAX):
                        await self.receive()
