"""What queues need a real cluster for: kernels, deadlines, threads, asyncio, the command and the examples."""

import asyncio
import datetime
import itertools
import json
import math

import orjson
import pyarrow
import pytest
from click.testing import CliRunner

from pubsub_cluster import AsyncClient, Cluster, LimitError, attr
from pubsub_cluster.cli.data.queues import queue as queue_command
from pubsub_cluster.gateway.kafka.matching import MatchRequest
from tests.support.alarm_messages import told
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.queue_items import drain

pytestmark = pytest.mark.cluster
OWNER_COUNT = 500
_tenants = (f"t{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False, shards=2, replicas=1, batch_deadline_s=1, routing_bytes_max=4 << 20) as cluster:
        yield cluster


@pytest.fixture
def tenant():
    return next(_tenants)


@pytest.fixture
def client(cluster, tenant):
    with cluster.client(tenant=tenant) as client:
        yield client


@pytest.fixture
def alarm_queue(client):
    client.queue_put("q", key="k", notify_cleared=True)


@pytest.mark.parametrize(
    "form", [list, pyarrow.Table.from_pylist, lambda rows: json.dumps(rows, default=datetime.date.isoformat)]
)
@pytest.mark.usefixtures("alarm_queue")
def test_a_condition_holds_where_the_same_rule_matches(client, form):
    day = datetime.date(2026, 1, 1)
    conditions = [
        "t MATCHES '^o+k'",
        "t CONTAINS WORDS 'fine'",
        "v * 2 < 3",
        "t IS NULL",
        "ANY xs (@ = 2)",
        attr("d") > day,
    ]
    events = [
        {"k": 1, "v": 9 - at, "t": t, "xs": [at, 7], "d": day + datetime.timedelta(at - 5)}
        for at, t in enumerate(["ok", "a", "b", "ook", None, "is fine", "c", "d", "e"])
    ]
    for at, condition in enumerate(conditions):
        client.subscribe("v = 9", id=f"a{at}", clear_when=condition)
        client.subscribe(condition, id=f"b{at}")
    matches = client.publish(form(events), ids=True)
    first = {f"a{id[1]}": at for at in range(8, 0, -1) for id in matches.ids_of(at)}
    items = [one for one in drain(client, "q") if one.state == "cleared"]
    assert {id: one.event_index for one in items for id in one.ids if id[0] == "a"} == first
    assert len(first) == len(conditions)


@pytest.mark.usefixtures("alarm_queue")
def test_a_slow_condition_refuses_its_batch_and_is_named(client):
    slow = " OR ".join(f"ANY xs (@ = {-n})" for n in range(1, 200))
    client.subscribe("v > 8", id="quick", clear_when="v < 6")
    client.subscribe("v > 8", id="slow", clear_when=slow)
    client.publish({"k": 1, "v": 9})
    with pytest.raises(LimitError, match=r"(?s)clear_when.*'slow'"):
        client.publish([{"k": 1, "v": 1, "xs": [0] * 1_000}] * 50)
    client.publish({"k": 1, "v": 2, "xs": [-1]})
    assert told(client) == [("matched", "quick", "slow", 9), ("cleared", "quick", "slow", 2)]


@pytest.mark.usefixtures("alarm_queue")
def test_the_deadline_covers_all_tests_of_a_batch(client):
    client.subscribe("v > 8", id="wide", clear_when=" OR ".join(f"a{n} = 1" for n in range(1_000)))
    with pytest.raises(LimitError, match="'wide'"):
        client.publish([{"k": 1, "v": 9}] + [{"k": 1}] * 60_000)


def test_a_long_digest_is_retested_after_an_edit(client):
    client.queue_put("digest", key="m", digest_s=1e-3, owners=["ann"])
    client.subscribe_many({"id": name, "owner": "ann", "expr": "m >= 0"} for name in "abc")
    client.publish([{"m": m} for m in range(600)])
    client.update("a", "m < 100")
    client.update("b", "m >= 450")
    client.unsubscribe("c")
    items = client.queue_receive("digest", wait_s=WAIT_S_MAX)
    expected = [(m, "a") for m in range(100)] + [(m, "b") for m in range(450, 600)]
    assert [(one.event["m"], *one.ids) for one in items] == expected


def subscribe_owners(client):
    client.subscribe_many({"id": f"s{n}", "owner": f"o{n}", "expr": "n >= 0"} for n in range(OWNER_COUNT))
    client.queue_put("one", owners=["o7"], include=["expr"])


def ticks(*bounds):
    return [{"symbol": "BTC", "n": n} for n in range(*bounds)]


def received(client, name):
    items = client.queue_receive(name, max=10_000, wait_s=WAIT_S_MAX)
    client.queue_ack(name, items)
    return [one.event["n"] for one in items]


@pytest.mark.quick
def test_every_kind_of_consumer_gets_a_large_batch_once_and_in_order(client):
    subscribe_owners(client)
    client.queue_put("digest", key="symbol", digest_s=1e-3, owners=["o1"])
    client.queue_put("keyed", key="symbol")
    live, durable = [], []
    with (
        client.listen("o8", on_notification=live.append),
        client.listen("o9", on_notification=durable.append, durable="d"),
    ):
        for _ in range(2):
            assert client.publish(ticks(300), batch_id="large_batch").match_count == 300 * OWNER_COUNT
        client.publish(ticks(300, 301))

        def has_heard_all():
            client.receive(0.1)
            return min(len(live), len(durable)) >= 301

        wait_until(has_heard_all, "both listeners have all notifications")
    assert [one.event["n"] for one in live] == [one.event["n"] for one in durable] == list(range(301))
    assert received(client, "one") == list(range(301))
    assert (received(client, "keyed"), received(client, "digest")) == ([0] * OWNER_COUNT, [300])


def test_a_batch_that_cannot_fit_is_split_by_send_and_the_bridge(client):
    subscribe_owners(client)
    with pytest.raises(LimitError, match="routing_bytes_max"):
        client.publish(ticks(1_200), answer="none")
    for one in ticks(1_200):
        client.send(one)
    client.flush()
    request = MatchRequest(client, list(map(orjson.dumps, ticks(1_200, 2_400))))
    wait_until(lambda: request.outcomes(0.1), "the bridge has split the batch")
    assert received(client, "one") == list(range(2_400))


def test_a_cancelled_receive_hands_its_notifications_back(client, cluster, tenant):
    client.queue_put("q")
    client.subscribe('to = "ann"', owner="ann")

    async def run():
        async with AsyncClient(cluster.data_dir, tenant=tenant, timeout_s=WAIT_S_MAX) as consumer:
            await consumer.hello()
            task = asyncio.create_task(consumer.queue_receive("q", wait_s=math.inf, lease_s=3_600))
            await asyncio.sleep(0)  # it has sent its request
            task.cancel()
            await consumer.ping()
            client.publish({"to": "ann"})
            return await consumer.queue_receive("q", wait_s=WAIT_S_MAX)

    assert [item.attempt for item in asyncio.run(run())] == [1]


def test_many_asyncio_receivers_are_all_acknowledged(cluster, client, tenant):
    owners = [f"task{number}" for number in range(20)]
    client.subscribe_many([{"expr": "task = 1", "owner": owner} for owner in owners])

    async def receive():
        received = asyncio.Queue()
        async with AsyncClient(cluster.data_dir, tenant=tenant, timeout_s=WAIT_S_MAX) as consumer:
            for owner in owners:
                await consumer.listen(owner, durable="a", window=2, on_notification=received.put_nowait)
            await consumer.publish([{"task": 1}] * 5)
            found = [await received.get() for _ in range(100)]
            assert {(one.owner, one.sequence) for one in found} == set(itertools.product(owners, range(1, 6)))
            await consumer.ping()

    asyncio.run(asyncio.wait_for(receive(), WAIT_S_MAX))
    assert [one["waiting"] for one in client.status()["durable_receivers"]["receivers"]] == [0] * 20


def test_the_command_takes_and_shows_the_settings(cluster):
    options = "--key id --key-ttl 86400 --cooldown 60 --digest-at 08:00 --time-zone Europe/Berlin"
    for command in (f"put shown {options}", "show shown"):
        done = CliRunner().invoke(queue_command, f"{command} --data {cluster.data_dir}")
        assert "daily at 08:00 Europe/Berlin" in done.output and "id, forgotten after 1 day" in done.output
    assert "0 suppressed" in done.output
    options = "--key host --key disk --cooldown 60 --repeat --notify-cleared"
    shown = CliRunner().invoke(queue_command, f"put shown {options} --data {cluster.data_dir}").output
    assert "host + disk" in shown and "then repeat" in shown and "when cleared" in shown
