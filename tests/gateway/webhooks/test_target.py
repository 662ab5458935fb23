"""Requests to loopback servers. Names are resolved by a table, never by the system."""

import asyncio
import contextlib
import itertools
import os
import socket
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from pubsub_cluster.gateway.webhooks.target import NOT_ALLOWED, Failure, Target
from pubsub_cluster.protocol.queues import Webhook
from pubsub_cluster.protocol.webhook_policy import AddressPolicy
from tests.support.webhook_server import WebhookServer

ROOT = Path(__file__).parents[3]


@pytest.fixture
def server():
    with WebhookServer() as found:
        yield found


@pytest.fixture(autouse=True)
def names(monkeypatch):
    def lookup(host, port, *arguments):
        if host != "hooks.test":
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", port))]

    monkeypatch.setattr(socket, "getaddrinfo", lookup)


def post(url, allow=("127.0.0.1",), count=1, **settings):
    async def run():
        async with contextlib.aclosing(Target(Webhook(url, **settings), AddressPolicy(allow))) as target:
            return [await target.post(b"{}", {}) for _ in range(count)][-1]

    return asyncio.run(run())


def test_the_address_connected_to_is_checked(server):
    named = server.url.replace("127.0.0.1", "hooks.test")
    for url in (server.url, named):
        assert post(url, allow=["127.0.0.2", "other.test"]) == Failure(NOT_ALLOWED, was_sent=False)
    assert server.requests.empty()
    assert post(named, allow=["hooks.test"]) is None
    assert post(named, allow=["127.0.0.0/8"]) is None


def test_redirects_proxies_and_cookies_are_ignored(server, monkeypatch):
    with WebhookServer() as other:
        monkeypatch.setenv("http_proxy", other.url)
        monkeypatch.setenv("no_proxy", "")
        head = f"HTTP/1.1 307 Moved\r\nLocation: {other.url}\r\nSet-Cookie: a=b\r\n\r\n"
        server.respond = lambda request: [head.encode()]
        failure = post(server.url.replace("127.0.0.1", "hooks.test"), count=2)
        assert failure == Failure("HTTP 307: redirects are not followed", 307)
        assert other.requests.empty()
    assert "cookie" not in server.take(2)[1].headers


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ("/a%3Ab%7Ec%40d?sp=%2Frun&to=a%40b&sig=x%2By%2fz%3d+", None),
        ("/a/../b//./c;d=1?list[]=1&&flag&next=/e?f", None),
        ("/zoë?city=Köln%2C#part", "/zo%C3%AB?city=K%C3%B6ln%2C"),
        ("?a=%2F", "/?a=%2F"),
        ("", "/"),
    ],
)
def test_the_path_and_query_are_sent_as_written(server, written, sent):
    assert post(f"http://HOOKS.test:{server.server_port}{written}") is None
    [request] = server.take(1)
    assert (request.path, request.headers["host"]) == (sent or written, f"hooks.test:{server.server_port}")


@pytest.mark.parametrize(
    ("count", "size_bytes", "failure"),
    [
        (2, 60_000, None),
        (250, 1, None),
        (1, 70_000, Failure("the response has a header of more than 65,536 bytes")),
        (300, 1, Failure("the response has more than 256 headers")),
    ],
)
def test_large_response_headers_are_accepted_up_to_a_named_limit(server, count, size_bytes, failure):
    headers = b"".join(b"X-%d: %s\r\n" % (number, b"a" * size_bytes) for number in range(count))
    server.respond = lambda request: [b"HTTP/1.1 200 OK\r\n" + headers + b"\r\n"]
    assert post(server.url) == failure


@pytest.mark.parametrize(
    "rest", [b"Content-Length: 2\r\n\r\n{}", b"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n", b"\r\nOK"]
)
def test_a_204_with_a_body_is_a_success(server, rest):
    server.respond = lambda request: [b"HTTP/1.1 204 No Content\r\n" + rest]
    assert post(server.url, count=2) is None and server.requests.qsize() == 2


@pytest.mark.parametrize(("length", "connection_count"), [(0, 1), (2, 3)])
def test_a_late_body_of_a_204_does_not_spoil_the_next_response(length, connection_count):
    connections = []

    async def answer(reader, writer):
        connections.append(writer)
        owed = b""  # the body follows only once the next request has arrived
        with contextlib.closing(writer), contextlib.suppress(EOFError):
            while await reader.readuntil(b"{}"):
                writer.write(owed + b"HTTP/1.1 204 No Content\r\nContent-Length: %d\r\n\r\n" % length)
                owed = b"x" * length

    async def run():
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as listening:
            webhook = Webhook(f"http://127.0.0.1:{listening.sockets[0].getsockname()[1]}/")
            async with contextlib.aclosing(Target(webhook, AddressPolicy(["127.0.0.1"]))) as target:
                return [await target.post(b"{}", {}) for _ in range(3)]

    assert asyncio.run(run()) == [None] * 3 and len(connections) == connection_count


def test_an_endless_response_is_cut_off(server):
    parts = itertools.repeat(b"x" * 65_536, 100_000)
    server.respond = lambda request: itertools.chain([b"HTTP/1.1 200 OK\r\n\r\n"], parts)
    assert post(server.url) is None
    assert parts.__length_hint__() > 99_000


def test_failures_are_described_without_the_url_or_the_response(server):
    for answer, failure in (
        ([b"HTTP/1.1 429 SECRET\r\nRetry-After: 70\r\n\r\nSECRET"], Failure("HTTP 429", 429, 70)),
        ([b"SECRET\r\n\r\n"], Failure("the response is not valid HTTP")),
        ([], Failure("the connection was closed without a response")),
    ):
        server.respond = lambda request, answer=answer: answer
        assert post(server.url) == failure
    server.respond = server.hang
    assert post(server.url, timeout_s=0.05) == Failure("no response within 0.05 s")
    assert post("http://unknown.test/?SECRET") == Failure("the host name cannot be resolved", was_sent=False)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        failure = post(f"http://127.0.0.1:{closed.getsockname()[1]}/?SECRET")
    assert failure == Failure("the connection failed: Connection refused", was_sent=False)


@pytest.mark.long
def test_only_a_trusted_certificate_is_accepted(tmp_path):
    make_certificate = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert "
        "-subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(make_certificate.split(), cwd=tmp_path, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    with WebhookServer(tls) as server:
        assert post(server.url).reason.startswith("TLS verification failed: self")
        assert server.requests.empty()
        # In a new process, because aiohttp loads the trusted certificates when it is imported.
        program = f"from tests.gateway.webhooks.test_target import post; assert post({server.url!r}) is None"
        trusting = os.environ | {"SSL_CERT_FILE": str(tmp_path / "cert")}
        subprocess.run([sys.executable, "-c", program], env=trusting, cwd=ROOT, check=True, timeout=100)
        assert server.requests.qsize() == 1
