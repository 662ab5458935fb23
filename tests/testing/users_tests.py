"""A user's tests. `test_fixtures` runs them in a pytest of their own."""

import asyncio
from datetime import UTC, datetime, time, timedelta

import pytest

from pubsub_cluster import AsyncClient, CallerError

TICK = timedelta(microseconds=1)
HOUR = timedelta(hours=1)


def take(client, name="q"):
    items = client.queue_receive(name)
    client.queue_ack(name, items)
    return [item.event["id"] for item in items]


@pytest.mark.parametrize("turn", range(4))
def test_each_test_starts_alone_on_a_monday(pubsub_client, pubsub_clock, turn):
    start = pubsub_clock.now
    assert (start.weekday(), start.timetz()) == (0, time(tzinfo=UTC)) and start > datetime.now(UTC)
    assert not pubsub_client.queue_list() and not list(pubsub_client.subscriptions())
    pubsub_client.queue_put("q", key="id", digest_at="08:00")
    pubsub_client.subscribe("price < 100", id="same", owner="ann")
    pubsub_client.publish({"id": turn, "price": 50})
    for _ in range(8):
        assert take(pubsub_client) == []
        pubsub_clock.advance(HOUR)
    assert take(pubsub_client) == [turn] and pubsub_clock.now == start + 8 * HOUR


def test_a_retry_comes_when_its_delay_has_passed(pubsub_client, pubsub_clock):
    pubsub_client.queue_put("q")
    pubsub_client.subscribe("price < 100")
    pubsub_client.publish({"id": 1, "price": 50})
    items = pubsub_client.queue_receive("q", lease_s=HOUR, wait_s=timedelta(seconds=30))
    pubsub_client.queue_extend("q", items, lease_s=2 * HOUR)
    pubsub_client.queue_nack("q", items, delay_s=2 * HOUR)
    pubsub_clock.advance(HOUR)
    pubsub_client.publish([], at=pubsub_clock.now + 5 * HOUR)  # as in a replay, where delays are real
    assert take(pubsub_client) == []
    pubsub_clock.advance(HOUR)
    assert take(pubsub_client) == [1]


@pytest.mark.parametrize("wait", ["hold_s", "silence_s"])
def test_one_advance_passes_a_timer_and_then_a_digest(pubsub_client, pubsub_clock, wait):
    pubsub_client.queue_put("q", key="id", digest_s=2 * HOUR, **{wait: HOUR})
    pubsub_client.subscribe("price < 100")
    pubsub_client.publish({"id": 1, "price": 50})
    pubsub_clock.advance(3 * HOUR - TICK)
    assert take(pubsub_client) == []
    pubsub_clock.advance(TICK)
    assert take(pubsub_client) == [1]


def test_advancing_publishes_no_event(pubsub_client, pubsub_clock):
    pubsub_client.queue_put("q")
    pubsub_client.subscribe("NOT price = 1")
    pubsub_clock.advance(HOUR)
    assert not pubsub_client.queue_receive("q")


@pytest.mark.parametrize("duration", [60, -HOUR, None])
def test_the_clock_takes_only_a_timedelta_forwards(pubsub_clock, duration):
    with pytest.raises(CallerError, match="timedelta"):
        pubsub_clock.advance(duration)


def test_an_async_client_joins_the_test(pubsub_options, pubsub_client, pubsub_clock):
    async def main():
        async with AsyncClient(**pubsub_options) as client:
            await client.queue_put("q", digest_s=HOUR)
            await client.subscribe("price < 100")
            await client.publish({"id": 1, "price": 50}, at=pubsub_clock.now + HOUR)
            pubsub_clock.advance(HOUR)

    asyncio.run(main())
    assert take(pubsub_client) == [1]


def test_a_failed_handler_is_called_again_after_an_advance(pubsub_client, pubsub_clock):
    pubsub_client.queue_put("q")
    pubsub_client.subscribe("price < 100")
    pubsub_client.publish({"id": 1, "price": 50})
    pubsub_client.queue_consume("q", lambda owner, items: 1 / 0, wait_s=0)
    pubsub_clock.advance(HOUR)
    assert take(pubsub_client) == [1]


def test_a_test_may_close_its_client_and_leave_a_set_and_a_receiver(pubsub_client):
    pubsub_client.subscribe("price < 10", id="member", set="rules")
    pubsub_client.subscribe("price < 100", owner="ann")
    pubsub_client.listen("ann", durable="phone")
    pubsub_client.publish({"id": 1, "price": 50})
    pubsub_client.close()
