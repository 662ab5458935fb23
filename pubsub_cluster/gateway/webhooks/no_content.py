"""Accepts a 204 response that has a body, which some servers send although HTTP forbids it.

aiohttp takes that body for the start of another response, and reports the whole exchange as invalid. The
target has accepted the request, so retrying it would deliver the notification at every attempt.
"""

import re
from typing import Any

import aiohttp
from aiohttp.connector import Connection

_NO_CONTENT = re.compile(rb"HTTP/1\.[01] 204\b")
_ANNOUNCES_BODY = re.compile(rb"\n(?:transfer-encoding:|content-length:[ \t]*0*[1-9])", re.IGNORECASE)


class NoContentError(Exception):
    """The status was 204, but what followed was not valid HTTP."""


class Response(aiohttp.ClientResponse):
    """Looks at the first bytes of a response before the parser does."""

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        """Read the response's head; raises `NoContentError`."""
        protocol: Any = connection.protocol
        is_no_content = False

        def first_data_received(data: bytes) -> None:
            nonlocal is_no_content
            del protocol.data_received
            is_no_content = _NO_CONTENT.match(data) is not None
            if is_no_content and (_ANNOUNCES_BODY.search(data) or data.find(b"\r\n\r\n") != len(data) - 4):
                protocol.force_close()  # or a body that comes later would spoil the next request's response
            protocol.data_received(data)

        protocol.data_received = first_data_received
        try:
            return await super().start(connection)
        except aiohttp.ClientResponseError:
            if is_no_content:
                raise NoContentError from None
            raise
        finally:
            vars(protocol).pop("data_received", None)
