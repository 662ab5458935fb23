"""Posts that skip the framework get the same answers as those that do not."""

import httpx
import pytest
from fastapi import FastAPI

from pubsub_cluster import Cluster
from pubsub_cluster.client import aio
from pubsub_cluster.client.transport.sockets import Transport
from pubsub_cluster.gateway.api import events
from pubsub_cluster.gateway.app import create_app
from pubsub_cluster.gateway.http import admissions, bodies, callers, connections, draining, metrics
from tests.gateway.wire import Peer, Wire, on_wire, post
from tests.support.gateways import tenant_client

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("gateway")]
EVENT = b'{"n": 1}'


@pytest.fixture
def app(served: Cluster) -> FastAPI:
    return create_app(served.data_dir, ["https://a.test", "https://b.test"])


@pytest.fixture
def token(http: httpx.Client) -> str:
    """The header of a tenant in which the subscription `sN` matches ``n = N``."""
    http.post("/v1/subscriptions", json=[{"id": f"s{n}", "expr": f"n = {n}"} for n in range(8)])
    return header_of(http)


def header_of(http: httpx.Client) -> str:
    return f"Authorization: {http.headers['authorization']}"


def response_count(status: int) -> float:
    labels = {"route": "publish", "status": str(status)}
    return metrics.REGISTRY.get_sample_value(f"{metrics.PREFIX}_responses_total", labels) or 0


@on_wire
async def test_a_repeated_post_skips_the_framework(wire: Wire, peer: Peer, token: str) -> None:
    count_before = response_count(200)
    for query, body in (
        ("", EVENT),
        ("?answer=ids", EVENT + b'\nx\n{"n": 2}'),
        ("?answer=counts", b"[{}, %b]" % EVENT),
        ("?answer=none&valid_until=2999-01-01", EVENT),
    ):
        request = post(body, token, target=f"/v1/events{query}")
        first = await peer.ask(request)
        assert (first.status, first) == (200, await peer.ask(request))
    assert (wire.call_count, response_count(200) - count_before) == (4, 8)
    last = await peer.ask(post(EVENT, token, "Connection: close"))
    assert (last.headers["connection"], await peer.reader.read(), wire.call_count) == ("close", b"", 4)


@on_wire
async def test_the_short_path_answers_each_origin_with_its_own_headers(
    wire: Wire, peer: Peer, token: str
) -> None:
    request = post(EVENT, token, "Origin: https://a.test")
    first = await peer.ask(request)
    assert (first.headers["access-control-allow-origin"], first) == (
        "https://a.test",
        await peer.ask(request),
    )
    for origin, allowed in (("https://b.test", "https://b.test"), ("https://c.test", None)):
        response = await peer.ask(post(EVENT, token, f"Origin: {origin}"))
        assert response.headers.get("access-control-allow-origin") == allowed
    assert wire.call_count == 1


@on_wire
async def test_admitted_post_is_still_fully_checked(
    wire: Wire, peer: Peer, token: str, served: Cluster
) -> None:
    await peer.ask(post(EVENT, token))
    with tenant_client(served, roles=["subscriber"]) as subscriber, tenant_client(served) as outsider:
        assert (await peer.ask(post(EVENT, header_of(outsider)))).json()["matches"] == [[]]
        for request, status in (
            (post(EVENT), 401),
            (post(EVENT, "Authorization: Bearer unknown", token), 401),
            (post(EVENT, header_of(subscriber)), 403),
            (post(EVENT, token, "Content-Encoding: br"), 415),
            (post(EVENT, token, "Content-Type: multipart/form-data"), 415),
            (post(EVENT, token, target="/v1/events?unknown=1"), 422),
            (post(EVENT, token).replace(b"POST", b"PUT"), 405),
            (post(b"", token).replace(b"Length: 0", b"Length: 99999999"), 413),
            (post(b"", token), 422),
            (post(b"[{}", token), 422),
        ):
            assert (await (await wire.connect()).ask(request)).status == status, request
    keyed = [await peer.ask(post(EVENT, token, "Idempotency-Key: k")) for _ in range(2)]
    assert ["idempotent-replayed" in one.headers for one in keyed] == [False, True]


@on_wire
async def test_errors_and_large_responses_do_not_publish_twice(
    wire: Wire, peer: Peer, token: str, http: httpx.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused, first = await peer.ask(post(b"x", token)), await peer.ask(post(EVENT, token))
    count_before = response_count(422)
    monkeypatch.setattr(events, "PIECE_BYTES", 10)
    assert [refused, first] == [await peer.ask(post(body, token)) for body in (b"x", EVENT)]
    assert (wire.call_count, response_count(422) - count_before) == (4, 1)
    assert http.get("/v1/stats/subscription?name=s1").json()["items"][0]["matches"] == 2


@pytest.mark.parametrize(("limit", "value", "message_count"), [("", 0, 1), ("REQUESTS_MAX", 3, 3)])
@on_wire
async def test_concurrent_posts_share_a_message(
    wire: Wire,
    peer: Peer,
    token: str,
    monkeypatch: pytest.MonkeyPatch,
    limit: str,
    value: int,
    message_count: int,
) -> None:
    await peer.ask(post(EVENT, token))
    peers, sent, send = [await wire.connect() for _ in range(8)], [], Transport.send
    monkeypatch.setattr(Transport, "send", lambda *arguments: (sent.append(1), send(*arguments)))
    if limit:
        monkeypatch.setattr(aio, limit, value)
    for n, one in enumerate(peers):
        one.deliver(post(b'{"n": %d}' % n, token))
    assert [(await one.answer()).json()["matches"] for one in peers] == [[[f"s{n}"]] for n in range(8)]
    assert len(sent) == message_count


@on_wire
async def test_revocation_refuses_every_combined_post(
    wire: Wire, peer: Peer, token: str, served: Cluster, http: httpx.Client
) -> None:
    await peer.ask(post(EVENT, token))
    with served.client() as client:
        client.account_revoke(http.get("/v1/whoami").json()["account"])
    peers = [peer, await wire.connect()]
    for one in peers:
        one.deliver(post(EVENT, token))
    assert [(await one.answer()).json()["code"] for one in peers] == ["unauthenticated"] * 2


@on_wire
async def test_pipelined_and_split_posts_are_answered(wire: Wire, peer: Peer, token: str) -> None:
    await peer.ask(post(EVENT, token))
    sent = b"".join(post(body, token) for body in (b'{"n": 0}', b"x", b'{"n": 2}', b'{"n": 3}'))
    peer.deliver(sent[:-1])
    assert [(await peer.answer()).json().get("matches") for _ in range(3)] == [[["s0"]], None, [["s2"]]]
    assert (await peer.ask(sent[-1:])).json()["matches"] == [["s3"]]


@on_wire
async def test_a_stalled_body_times_out(
    wire: Wire, peer: Peer, token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await peer.ask(post(EVENT, token))
    monkeypatch.setattr(connections, "BODY_WAIT_S_MAX", 0.01)
    monkeypatch.setattr(bodies, "TRANSFER_S_MAX", 0.01)
    assert (await peer.ask(post(EVENT, token)[:-1])).status == 408


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_post_in_flight_is_drained(
    app: FastAPI, token: str, monkeypatch: pytest.MonkeyPatch, is_answered: bool
) -> None:
    @on_wire
    async def stop(wire: Wire, peer: Peer) -> None:
        await peer.ask(post(EVENT, token))
        monkeypatch.setattr(draining, "DRAIN_S_MAX", 30 if is_answered else 0.01)
        if not is_answered:
            monkeypatch.setattr(Transport, "send", lambda *_: None)
        peer.deliver(post(EVENT, token))
        app.state.drain.start()
        peer.protocol.shutdown()
        answer = await peer.answer()
        assert (answer.status, answer.headers["connection"]) == (200 if is_answered else 503, "close")
        assert await peer.reader.read() == b""

    stop(app=app)


def test_only_an_idle_caller_is_evicted(
    app: FastAPI, token: str, served: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(callers, "CALLERS_MAX", 1)

    @on_wire
    async def evict(wire: Wire, peer: Peer) -> None:
        with tenant_client(served) as outsider:
            for header in (token, header_of(outsider), token):
                assert (await peer.ask(post(EVENT, header))).status == 200
            monkeypatch.setattr(Transport, "send", lambda *_: None)
            peer.deliver(post(EVENT, token))
            assert (await (await wire.connect()).ask(post(EVENT, header_of(outsider)))).status == 429

    evict(app=app)


def test_an_admitted_post_counts_as_a_use_of_its_token(
    app: FastAPI, token: str, served: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(callers, "CALLERS_MAX", 2)

    @on_wire
    async def evict(wire: Wire, peer: Peer) -> None:
        with tenant_client(served) as second, tenant_client(served) as third:
            for header in (token, header_of(second), token, header_of(third), token):
                assert (await peer.ask(post(EVENT, header))).status == 200
        assert wire.call_count == 3

    evict(app=app)


def test_the_oldest_admissions_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admissions, "ADMISSIONS_MAX", 2)
    admitted = admissions.Admissions()
    for key in ("a", None, "b", "c"):
        admitted.add({"admission_key": key}, object())
    assert list(admitted) == ["b", "c"]
