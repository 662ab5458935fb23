"""Posts requests to the URL of one webhook, within its limits and the address policy.

Each target has its own connections and name lookups, so a slow target delays no other. The policy is checked
on the very address that is connected to, because a second lookup could give another answer. Errors quote
neither the URL nor the response, which may hold secrets.
"""

import contextlib
import errno
import os
import re
import socket
import string
import time
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

import aiohttp
from aiohttp.connector import Connection
from aiohttp.http_exceptions import LineTooLong
from yarl import URL

from pubsub_cluster.gateway.webhooks.retries import retry_after_s
from pubsub_cluster.protocol.queues import Webhook
from pubsub_cluster.protocol.webhook_policy import AddressPolicy

RESPONSE_BYTES_MAX = 64 << 10  # of each header, and of the part of the body that is read
RESPONSE_HEADERS_MAX = 256
KEEP_ALIVE_S = 4.0  # many servers close an idle connection after 5 s
DEFAULT_HEADERS = {"content-type": "application/json", "user-agent": "pubsub-cluster"}
NOT_HTTP = "the response is not valid HTTP"
NOT_ALLOWED = "the host's address is not public and not in `webhook_allow`"
_NO_CONTENT = re.compile(rb"HTTP/1\.[01] 204\b")
_ANNOUNCES_BODY = re.compile(rb"\n(?:transfer-encoding:|content-length:[ \t]*0*[1-9])", re.IGNORECASE)


class NoContentError(Exception):
    """The status was 204, but what followed was not valid HTTP."""


class Response(aiohttp.ClientResponse):
    """Accepts a 204 response that has a body, which some servers send although HTTP forbids it.

    aiohttp takes that body for the start of another response, and reports the whole exchange as invalid. The
    target has accepted the request, so retrying it would deliver the notification at every attempt.
    """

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


class Failure(NamedTuple):
    """Why a request failed. The reason quotes nothing from the request or the response."""

    reason: str
    status: int | None = None
    retry_after_s: float = 0.0
    was_sent: bool = True

    @property
    def concerns_all_owners(self) -> bool:
        """Whether the target has not seen the request, or asks for fewer."""
        return not self.was_sent or self.status == HTTPStatus.TOO_MANY_REQUESTS or self.retry_after_s > 0


class Target:
    """A webhook's own connections and name lookups, so that it waits for no other."""

    def __init__(self, webhook: Webhook, policy: AddressPolicy) -> None:
        self._webhook, self._policy = webhook, policy
        self._url: URL | None = None
        connector = aiohttp.TCPConnector(
            limit=webhook.concurrency,
            keepalive_timeout=KEEP_ALIVE_S,
            resolver=aiohttp.ThreadedResolver(),
            socket_factory=self._open_socket,
        )
        self._session = aiohttp.ClientSession(
            connector=connector,
            headers=DEFAULT_HEADERS | {name.lower(): value for name, value in webhook.headers.items()},
            timeout=aiohttp.ClientTimeout(total=webhook.timeout_s),
            cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False,
            trust_env=False,
            response_class=Response,
            read_bufsize=RESPONSE_BYTES_MAX,
            max_line_size=RESPONSE_BYTES_MAX,
            max_field_size=RESPONSE_BYTES_MAX,
            max_headers=RESPONSE_HEADERS_MAX,
        )

    async def post(self, body: bytes, headers: Mapping[str, str]) -> Failure | None:
        """Send one request; return None if the status is 2xx."""
        try:
            self._url = self._url or _as_written(self._webhook.url)
            response = await self._session.post(self._url, data=body, headers=headers, allow_redirects=False)
        except NoContentError:
            return None
        except Exception as error:  # no response may end the process, which serves all tenants
            was_sent = not isinstance(error, aiohttp.ClientConnectorError | ValueError)
            return Failure(self._reason(error), was_sent=was_sent)
        try:
            if not response.content.is_eof():
                await _skip_body(response)
        finally:
            response.release()  # closes the connection if the body has not ended
        if 200 <= (status := response.status) < 300:
            return None
        reason = f"HTTP {status}: redirects are not followed" if 300 <= status < 400 else f"HTTP {status}"
        return Failure(reason, status, retry_after_s(response.headers.get("Retry-After", ""), time.time()))

    async def aclose(self) -> None:
        """Close the connections."""
        await self._session.close()

    def _open_socket(self, address_info: tuple[Any, ...]) -> socket.socket:
        """Check the very address that is about to be connected to, so that no second lookup can differ."""
        family, kind, protocol, _, address = address_info
        assert self._url is not None
        if not self._policy.allows(self._url.raw_host or "", address[0]):
            raise PermissionError(errno.EACCES, NOT_ALLOWED)
        return socket.socket(family, kind, protocol)

    def _reason(self, error: Exception) -> str:
        """Describe an error without its text, which may quote the URL or the response."""
        match error:
            case TimeoutError():
                return f"no response within {self._webhook.timeout_s:g} s"
            case aiohttp.ClientConnectorCertificateError():
                detail = getattr(error.certificate_error, "verify_message", "invalid certificate")
                return f"TLS verification failed: {detail}"
            case aiohttp.ClientSSLError():
                return "the TLS handshake failed"
            case aiohttp.ClientConnectorDNSError():
                return "the host name cannot be resolved"
            case OSError() if error.strerror == NOT_ALLOWED:
                return NOT_ALLOWED
            case OSError():
                return f"the connection failed: {os.strerror(error.errno or errno.EHOSTUNREACH)}"
            case aiohttp.ClientConnectionError():
                return "the connection was closed without a response"
            case ValueError():
                return "the URL is invalid"
            case aiohttp.ClientResponseError():
                return _parser_fault(error)
        return NOT_HTTP


def _as_written(url: str) -> URL:
    """Keep the path and query, which a target may have signed. Only what is not ASCII is encoded."""
    parts = urlsplit(url)
    rest = f"{parts.path}?{parts.query}" if parts.query else parts.path
    return URL(f"{URL(url).origin()}{quote(rest, safe=string.punctuation)}", encoded=True)


def _parser_fault(error: aiohttp.ClientResponseError) -> str:
    cause: BaseException = error
    while cause.__cause__ is not None:
        cause = cause.__cause__
    if isinstance(cause, LineTooLong):
        return f"the response has a header of more than {RESPONSE_BYTES_MAX:,} bytes"
    if error.message.startswith("Too many headers"):
        return f"the response has more than {RESPONSE_HEADERS_MAX} headers"
    return NOT_HTTP


async def _skip_body(response: aiohttp.ClientResponse) -> None:
    """Read a small body, so that the connection can be used again. Only the status counts."""
    size_bytes = 0
    with contextlib.suppress(Exception):
        while size_bytes <= RESPONSE_BYTES_MAX and (chunk := await response.content.readany()):
            size_bytes += len(chunk)
