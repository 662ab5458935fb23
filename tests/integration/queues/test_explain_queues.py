"""What `explain` says about queues at each entrance, and to whom."""

import asyncio
import json
import urllib.request

import pytest

from pubsub_cluster import (
    AsyncClient,
    Cluster,
    Engine,
    EventError,
    ForbiddenError,
    LimitError,
    UnknownIdError,
)
from pubsub_cluster.gateway.console.trial import Trial
from tests.external.servers import free_ports
from tests.support.commands import run

pytestmark = pytest.mark.cluster
EVENT = {"id": 1, "pay": 60}
ANNS = {"daily": "waiting", "own": "already_reported", "instant": "not_taken"}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(http=f"127.0.0.1:{free_ports(1)[0]}") as started, started.client(timeout_s=60) as client:
        client.queue_put("daily", owner_prefix="daily/", key="id", digest_at="08:00", time_zone="Asia/Tokyo")
        client.queue_put("instant", owner_prefix="instant/", key="id")
        client.queue_put("own", owners=["daily/7"], key="id")
        for name, owner in {"ann": "daily/7", "bob": "instant/8", "eve": "dayly/9"}.items():
            client.subscribe("pay > 50", id=name, owner=owner)
        client.publish(EVENT)
        client.queue_ack("own", client.queue_receive("own"))
        yield started


@pytest.fixture
def client(cluster):
    with cluster.client(timeout_s=60) as connected:
        yield connected


def outcomes(explanation):
    return {name: one.outcome for name, one in explanation.queues.items()}


def test_both_clients_say_what_each_queue_would_do(cluster, client):
    async def explained():
        async with AsyncClient(cluster.data_dir, timeout_s=60) as other:
            return await other.explain("ann", json.dumps(EVENT))

    assert outcomes(client.explain("ann", EVENT)) == outcomes(asyncio.run(explained())) == ANNS
    assert "08:00:00 JST\nqueue own: already reported\n" in str(client.explain("ann", EVENT))
    assert str(client.explain("eve", EVENT)).endswith("no queue takes this subscription's owner")


def test_an_engine_and_another_time_give_no_queues(client):
    engine = Engine()
    engine.subscribe("pay > 50", id="ann")
    plain = engine.explain("ann", EVENT)
    assert plain.queues is None and plain == client.explain("ann", EVENT)
    assert str(client.explain("ann", EVENT, at=2**70)) == str(plain)


def test_an_account_learns_only_of_the_queues_that_it_may_read(cluster, client):
    def login(name, role, **rights):
        return cluster.client(token=client.account_add(name, roles=[role], **rights)["token"], timeout_s=60)

    with login("ops", "operator") as ops, login("feed", "publisher") as feed:
        assert outcomes(ops.explain("ann", EVENT)) == ANNS
        assert feed.explain_queues("ann", EVENT, holds=True) is None
    with login("ann", "subscriber", owner="daily/7") as ann:
        said = ann.explain("ann", EVENT)
        assert outcomes(said) == {"own": "already_reported"} and not said.queues.omitted
        assert ann.explain_queues("bob", EVENT, holds=True) is None
        with pytest.raises(ForbiddenError):
            ann.explain("bob", EVENT)
    with login("bob", "subscriber", owner="instant/8") as bob:
        assert bob.explain("bob", EVENT).queues is None
    with login("acme", "subscriber", tenant="acme") as acme:
        with pytest.raises(UnknownIdError, match=r'seen "\w+"'):
            acme.explain_queues("ann", EVENT, holds=True)
        acme.subscribe("pay > 50", id="ann", owner="daily/7")
        assert acme.explain("ann", EVENT).queues is None
        acme.queue_put("own", owners=["daily/7"], key="id")
        assert outcomes(acme.explain("ann", EVENT)) == {"own": "new"}


@pytest.mark.parametrize("event", ['{"id": ', '{"id": 1} 2'])
def test_the_cluster_refuses_a_malformed_event(client, event):
    with pytest.raises(EventError):
        client.explain_queues("ann", event, holds=True)


def test_the_command_and_http_show_the_same(cluster, client):
    command = "explain", "ann", "--data", str(cluster.data_dir), "--event", json.dumps(EVENT)
    assert run(*command).stdout.splitlines()[-3:] == client.explain("ann", EVENT).queues.lines()
    token = client.account_add("web", roles=["subscriber"])["token"]
    request = urllib.request.Request(
        f"{cluster.started['http']['url'].rstrip('/')}/v1/explain",
        json.dumps({"id": "ann", "event": EVENT}).encode(),
        {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=60) as response:
        posted = json.load(response)
    assert posted["queues"][0]["until_time"].endswith("T23:00:00Z")
    for shown in (posted, json.loads(run(*command, "--json").stdout)):
        assert {one["name"]: one["outcome"] for one in shown["queues"]} == ANNS
        assert (shown["holds"], shown["is_taken"], shown["queues_omitted"]) == (True, True, 0)


LARGE = EVENT | {f"page{number}": "x" * 900_000 for number in range(5)}


def test_the_clients_name_the_limit_for_an_event_too_large_to_send(cluster, client):
    async def explained():
        async with AsyncClient(cluster.data_dir, timeout_s=60) as other:
            return await other.explain_queues("ann", LARGE, holds=True)

    for call in (
        lambda: client.explain("ann", LARGE),
        lambda: client.explain_queues("ann", LARGE, holds=True),
        lambda: asyncio.run(explained()),
    ):
        with pytest.raises(LimitError, match=r"too many bytes.*allowed 4194304"):
            call()


def test_the_command_explains_an_event_too_large_to_send(cluster, tmp_path):
    (path := tmp_path / "event.json").write_text(json.dumps(LARGE))
    done = run("explain", "ann", "--data", str(cluster.data_dir), "--event", str(path), "--json")
    shown = json.loads(done.stdout)
    assert shown["holds"] and "queues" not in shown


def test_http_explains_an_event_that_outgrows_the_limit_as_messagepack(cluster, client):
    event = EVENT | {f"series{number}": [0.5] * 1_000 for number in range(500)}
    token = client.account_add("charts", roles=["subscriber"])["token"]
    request = urllib.request.Request(
        f"{cluster.started['http']['url'].rstrip('/')}/v1/explain",
        json.dumps({"id": "ann", "event": event}).encode(),
        {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=60) as response:
        posted = json.load(response)
    assert posted["holds"] and "queues" not in posted


def test_the_console_explains_an_event_too_large_to_send(cluster):
    async def nearest():
        async with AsyncClient(cluster.data_dir, timeout_s=60) as other:
            return await (await Trial.of(other, json.dumps(LARGE))).nearest("", "daily/7", 0)

    [match] = asyncio.run(nearest())["matches"]
    assert match["id"] == "ann" and "queues" not in match
