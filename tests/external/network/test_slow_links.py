"""Slow is not dead: a message that needs about six seconds arrives within the default timeout, and once."""

import itertools
import json
import time

import pytest

from tests.external.network.sites import BATCH_BYTES, WAIT_S_MAX, listings
from tests.support.clusters import wait_until

pytestmark = [pytest.mark.external, pytest.mark.cluster, pytest.mark.xdist_group("network")]
RECEIVE_S_MAX = 40


def publish(client, count):
    client.publish(listings(count), answer="none")


def send(client, count):
    for event in listings(count):
        client.send(event)
    client.flush()


@pytest.mark.parametrize(
    ("function", "count", "mbit"), [(publish, 3500, 5), (send, 3000, 1.4)], ids=["publish", "send"]
)
def test_events_are_published(site, function, count, mbit):
    site.make_queue()
    host = site.host(mbit=mbit)
    app = site.connected_program(host)
    with host.crossing_once(count * 1000):
        app.call(function, count)
    assert site.backlog() == count


def publish_stream(client, batch_count):
    batches = itertools.repeat(listings(BATCH_BYTES // 1000), batch_count)
    return len(list(client.publish_stream(batches, answer="none")))


def test_a_stream_does_not_count_the_wait_behind_its_own_batches(site):
    host = site.host(mbit=10)
    app = site.connected_program(host)
    with host.crossing_once(6 * BATCH_BYTES):
        assert app.call(publish_stream, 6) == 6


def load(client, count):
    client.subscribe_many([{"expr": f"n = {n}", "metadata": {"note": "x" * 4000}} for n in range(count)])


@pytest.mark.parametrize("mbit", [5, 10])
def test_rules_are_loaded(site, mbit):
    host = site.host(mbit=mbit)
    app = site.connected_program(host)
    with host.crossing_once(800 * 4000):
        app.call(load, 800)
    assert len(list(site.local.subscriptions())) == 800


def test_a_command_publishes_a_file(site):
    site.make_queue()
    host = site.host(mbit=1.4)
    (host.folder / "events.ndjson").write_text("\n".join(map(json.dumps, listings(1000))))
    with host.crossing_once(1000 * 1000):
        host.run(*site.command(host, "publish", "events.ndjson"))
    assert site.backlog() == 1000


def listen(client, count):
    with client.listen("ann", durable="mailer", timeout_s=RECEIVE_S_MAX) as inbox:
        return [notification.event["n"] for notification in itertools.islice(inbox, count)]


def test_a_durable_receiver_gets_its_backlog(site):
    site.local.subscribe("n >= 0", owner="ann")
    site.local.listen("ann", durable="mailer").close()
    site.publish_listings(2000)
    host = site.host(mbit=1.4)
    app = site.connected_program(host)
    with host.crossing_once(2000 * 1100):  # with the other fields of a notification
        assert app.call(listen, 2000) == list(range(2000))


def receive(client, items_max):
    """Return the attempt of each item of the first receive that has any."""
    end_s, items = time.monotonic() + RECEIVE_S_MAX, []
    while not items and time.monotonic() < end_s:
        items = client.queue_receive("mail", max=items_max, wait_s=1)
    return [item.attempt for item in items]


@pytest.mark.parametrize(
    ("count", "size_bytes", "items_max", "settings"),
    [(1300, 5000, 10_000, {}), (650, 10_000, 100, {"digest_s": 5})],
    ids=["items", "digest"],
)
def test_a_large_receive_arrives_at_its_first_attempt(site, count, size_bytes, items_max, settings):
    site.make_queue(**settings)
    host = site.host(mbit=10)
    app = site.connected_program(host)
    site.publish_listings(count, size_bytes)
    with host.crossing_once(count * size_bytes):
        assert app.call(receive, items_max) == [1] * count


def start_broker(_, count, size_bytes):
    """Return the address of a mock broker on this host's loopback, which has the events in `events`."""
    from confluent_kafka import Producer

    from tests.support.kafka_mock import MockBroker

    servers = MockBroker().servers
    producer = Producer({"bootstrap.servers": servers, "log_level": 0})
    for event in listings(count, size_bytes):
        producer.produce("events", json.dumps(event), partition=event["n"] % 4)
    assert producer.flush(WAIT_S_MAX) == 0
    return servers


def test_the_kafka_bridge_works_off_a_backlog(site):
    site.make_queue()
    host = site.host(mbit=2.8)
    brokers = site.program(host).call(start_broker, 3000, 2000)
    topics = ["--brokers", brokers, "--from", "events", "--to", "matches", "--no-event"]
    with host.crossing_once(3000 * 2000):
        host.start(*site.command(host, "bridge", "kafka", *topics))
        wait_until(lambda: site.backlog() >= 3000, "all records", 90)
    assert site.backlog() == 3000
