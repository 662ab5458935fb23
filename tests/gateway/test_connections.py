"""HTTP framing, and the limits that httptools does not have, without a cluster."""

import asyncio

import pytest
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from pubsub_cluster.gateway.http import connections, parsing
from tests.gateway.wire import Peer, Wire, on_wire, post

GET = b"GET / HTTP/1.1\r\nHost: a\r\n"
CHUNKED = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n"
UPGRADE = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"
FILLER = b"a" * (80 << 10)
MALFORMED = {
    "long header": (GET + b"X: " + FILLER, "65,536 bytes"),
    "long complete header": (GET + b"X: " + FILLER + b"\r\n\r\n", "65,536 bytes"),
    "long URL": (b"GET /" + FILLER, "65,536 bytes"),
    "many headers": (GET + b"X: a\r\n" * 300 + b"\r\n", "256 lines"),
    "endless empty lines": (b"\r\n" * 40_000, "65,536 bytes"),
    "long trailer": (CHUNKED + b"\r\n0\r\nX: " + FILLER, "65,536 bytes"),
    "long chunk extension": (CHUNKED + b"\r\n1;" + FILLER, "65,536 bytes"),
    "bad chunk size": (CHUNKED + b"\r\nx\r\n", "chunk size"),
    "two framings": (CHUNKED + b"Content-Length: 5\r\n\r\n0\r\n\r\n", "Content-Length"),
    "two lengths": (GET + b"Content-Length: 0\r\nContent-Length: 1\r\n\r\n", "Content-Length"),
    "signed length": (GET + b"Content-Length: +1\r\n\r\n", "Content-Length"),
    "other encoding": (GET + b"Transfer-Encoding: gzip, chunked\r\n\r\n", "Transfer-Encoding"),
    "two encodings": (GET + b"Transfer-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n", "at most once"),
    "space before colon": (GET + b"Content-Length : 1\r\n\r\n", "header"),
    "no host": (b"GET / HTTP/1.1\r\n\r\n", "Host"),
    "two hosts": (GET + b"Host: b\r\n\r\n", "Host"),
    "other version": (b"GET / HTTP/2.0\r\nHost: a\r\n\r\n", "HTTP/1.1"),
    "tunnel": (b"CONNECT a:1 HTTP/1.1\r\nHost: a\r\n" + UPGRADE + b"\r\n", "CONNECT"),
}


async def echo(scope: Scope, receive: Receive, send: Send) -> None:
    request = Request(scope, receive)
    if scope["path"] == "/stream":
        response: Response = StreamingResponse(iter([b"a", b"", b"b"]))
    elif scope["path"] == "/unread":
        response = Response()
    elif scope["path"] == "/wait":
        while (await receive())["type"] != "http.disconnect":
            pass
        return
    elif scope["path"] == "/busy":
        await asyncio.Future()
    else:
        response = JSONResponse({"body": (await request.body()).decode(), "headers": dict(request.headers)})
    await response(scope, receive, send)


@pytest.fixture
def app() -> ASGIApp:
    return echo


@pytest.mark.parametrize("name", MALFORMED)
@on_wire
async def test_a_malformed_request_is_refused_after_the_one_before(wire: Wire, peer: Peer, name: str) -> None:
    sent, reason = MALFORMED[name]
    peer.deliver(post(b"first") + sent)
    assert (await peer.answer()).json()["body"] == "first"
    refused = await peer.answer()
    assert refused.status == 400 and reason in refused.body.decode()
    assert await peer.reader.read() == b""


@pytest.mark.parametrize("step", [1, 7, 1_000])
@on_wire
async def test_requests_are_the_same_however_they_are_split(wire: Wire, peer: Peer, step: int) -> None:
    hidden = GET + b"\r\n"  # a body that would be a request if it were skipped
    sent = (
        post(b"plain", "Empty:", "Padded: a \t")
        + CHUNKED
        + b"\r\n2;x=y\r\nch\r\n3\r\nunk\r\n0\r\nAuthorization: trailer\r\n\r\n"
        + post(hidden, UPGRADE.decode().strip())
        + CHUNKED
        + UPGRADE
        + b"\r\n1\r\nu\r\n0\r\n\r\n"
        + post(b"last", "Connection: close")
        + post(b"ignored")
    )
    for at in range(0, len(sent), step):
        peer.deliver(sent[at : at + step])
    answers = [(await peer.answer()).json() for _ in range(5)]
    assert [one["body"] for one in answers] == ["plain", "chunk", hidden.decode(), "u", "last"]
    assert (answers[0]["headers"]["empty"], answers[0]["headers"]["padded"]) == ("", "a")
    assert not any("authorization" in one["headers"] for one in answers)
    assert (await peer.reader.read(), wire.call_count) == (b"", 5)


@pytest.mark.parametrize(
    ("sent", "is_url"),
    [
        (b"GET /a b HTTP/1.1\r\n", True),
        ("GET /é HTTP/1.1\r\nHost: a\r\n\r\n".encode(), True),
        (b"post / HTTP/1.1\r\n", False),
        (GET + b"Content-Length: x\r\n", False),
    ],
)
def test_only_a_bad_url_gets_the_advice_to_encode_it(sent: bytes, is_url: bool) -> None:
    parser = parsing.RequestParser()
    parser.feed(sent)
    assert parser.error is not None and ("Percent-encode" in parser.error) == is_url


def test_pipelined_requests_are_not_all_parsed_at_once() -> None:
    parser = parsing.RequestParser()
    parser.feed((GET + b"\r\n") * 10_000)
    assert len(parser.requests) <= parsing.SLICE_BYTES // len(GET)


@on_wire
async def test_a_long_pipeline_is_answered_in_order(wire: Wire, peer: Peer) -> None:
    peer.writer.write(b"".join(post(b"%d" % number) for number in range(500)))
    assert [int((await peer.answer()).json()["body"]) for _ in range(500)] == list(range(500))


@pytest.mark.parametrize("is_pipelined", [False, True])
@on_wire
async def test_reading_stops_while_the_application_is_busy(
    wire: Wire, peer: Peer, is_pipelined: bool
) -> None:
    body = b"" if is_pipelined else bytes(connections.LARGE_READ_BYTES + 1)
    peer.deliver(post(body, target="/busy") + (GET + b"\r\n") * is_pipelined)
    assert not peer.protocol.transport.is_reading()


@on_wire
async def test_continue_is_sent_only_when_the_body_is_wanted(wire: Wire, peer: Peer) -> None:
    assert (await peer.ask(post(b"x", "Expect: 100-continue")[:-1])).status == 100
    assert (await peer.ask(b"x")).json()["body"] == "x"
    assert (await peer.ask(post(b"x", "Expect: 100-continue", target="/unread")[:-1])).status == 200
    assert await peer.reader.read() == b""  # the next byte could be the body or a request


@on_wire
async def test_a_stream_is_chunked_except_in_http_1_0(wire: Wire, peer: Peer) -> None:
    peer.deliver(b"GET /stream HTTP/1.1\r\nHost: a\r\n\r\nGET /stream HTTP/1.0\r\n\r\n")
    assert (await peer.answer()).headers["transfer-encoding"] == "chunked"
    assert await peer.reader.readuntil(b"0\r\n\r\n") == b"1\r\na\r\n1\r\nb\r\n0\r\n\r\n"
    assert ((await peer.answer()).headers, await peer.reader.read()) == ({"connection": "close"}, b"ab")


@on_wire
async def test_the_application_learns_of_a_disconnection(wire: Wire, peer: Peer) -> None:
    peer.deliver(post(b"", target="/wait"))
    (task,) = wire.state.tasks
    peer.writer.close()
    await task
    assert not wire.state.connections
