"""Signatures, retry delays, batching and leases."""

import asyncio
import base64
import contextlib
import json
import math
import time
from types import SimpleNamespace

import pytest
from standardwebhooks import Webhook, WebhookVerificationError

from pubsub_cluster.client.queue_items import QueueItem, QueueItems
from pubsub_cluster.gateway.webhooks import consumer, retries, sender
from pubsub_cluster.gateway.webhooks.batching import lanes_of
from pubsub_cluster.gateway.webhooks.retries import Breaker, retry_after_s, retry_delay_s
from pubsub_cluster.gateway.webhooks.signing import Signer, message_id
from pubsub_cluster.protocol.blocks import encode_blocks
from pubsub_cluster.protocol.queues import WEBHOOK_ATTEMPTS_DEFAULT


def test_the_reference_library_accepts_either_secret_and_no_other():
    new, old, other = ("whsec_" + base64.b64encode(bytes([byte]) * 32).decode() for byte in range(3))
    body = '{"city":"Zürich"}'.encode()
    now_s = int(time.time())
    signer = Signer([new, old], previous_until=now_s + 1)
    headers, later = (signer.headers("msg_1", at_s, body) for at_s in (now_s, now_s + 1))
    assert Webhook(new).verify(body, headers) == Webhook(old).verify(body, headers) == {"city": "Zürich"}
    assert Webhook(new).verify(body, later)
    for secret, *request in ((other, body, headers), (new, body + b" ", headers), (old, body, later)):
        with pytest.raises(WebhookVerificationError):
            Webhook(secret).verify(*request)


def test_ids_differ_by_queue_and_content():
    cases = [("a", [1]), ("b", [1]), ("a", [12]), ("a", [1, 2]), ("a", [1, 2, 4]), ("a", [1, 3, 4])]
    assert len({message_id(*case) for case in cases}) == len(cases)
    assert message_id("a", [2, 1]) == message_id("a", [1, 2])


def test_ids_differ_by_nonce_and_stay_as_released_without_one():
    cases = [([1], [0]), ([1], [7]), ([1], [8]), ([1, 2], [0, 0]), ([1, 2], [0, 7]), ([1, 2], [7, 0])]
    ids = [message_id("a", *case) for case in cases]
    assert len(set(ids)) == len(cases) and message_id("a", [2, 1], [7, 0]) == ids[4]
    assert (ids[0], message_id("a", [10, 9], [0, 0])) == (
        "msg_a_1",
        "msg_a_bf159aba6a559b67a23e29a3bd921de2b",
    )


def test_the_default_attempts_take_at_most_a_day():
    first = {retry_delay_s(1) for _ in range(50)}
    assert len(first) > 1 and min(first) >= 4 and max(first) <= 5
    assert len(retries.DELAYS_S) == WEBHOOK_ATTEMPTS_DEFAULT - 1
    assert 23 * 3_600 < sum(retries.DELAYS_S) <= 24 * 3_600
    assert 0.8 * retries.DELAYS_S[-1] <= retry_delay_s(10_000) <= retries.DELAYS_S[-1]


@pytest.mark.parametrize(
    ("header", "wait_s"),
    [
        (" 120", 120),
        ("9" * 5_000, 3_600),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20),
        ("Thu Jan  1 00:02:00 1970", 20),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        ("Thu, 01 Jan 99999999999999999999 00:00:00 GMT", 0),
        *((invalid, 0) for invalid in ("", "-5", "nan", "²", "soon")),
    ],
    ids=lambda value: str(value)[:30],
)
def test_retry_after_header_is_parsed(header, wait_s):
    assert retry_after_s(header, 100.0) == wait_s


def test_pauses_grow_until_a_request_succeeds():
    breaker, now_s = Breaker(), 0.0
    for _ in range(retries.FAILURES_BEFORE_PAUSE - 1):
        breaker.failed(now_s, None)
    assert breaker.paused_until_s == 0
    for pause_s in (1, 2, 4, 8, 16, 30, 30):
        for _ in range(8):  # concurrent requests fail together
            breaker.failed(now_s, None)
        assert 0.8 * pause_s <= breaker.paused_until_s - now_s <= pause_s
        now_s = breaker.paused_until_s
    assert breaker.is_probing
    for _ in range(100):
        breaker.failed(now_s, 400, 600)
    for _ in range(100):
        breaker.failed(now_s, None, is_retry=True)
    assert not breaker.is_probing
    breaker.failed(now_s, None)
    assert breaker.paused_until_s == now_s
    breaker.failed(now_s, 429, 600)
    assert breaker.paused_until_s == now_s + 600


def test_each_pause_is_followed_by_more_tries_while_the_failures_may_be_those_of_some_owners():
    def tries_until_pause(**options):
        now_s, count = breaker.paused_until_s, 0
        while breaker.paused_until_s == now_s:
            breaker.failed(now_s, 503, is_retry=True, may_widen=True)
            breaker.failed(now_s, 503, **options)
            count += 1
        return count

    breaker = Breaker()
    assert [tries_until_pause(may_widen=True) for _ in range(6)] == [8, 32, 128, 512, 1_024, 1_024]
    assert [tries_until_pause(), tries_until_pause(may_widen=True), breaker.failures_left] == [1, 1, 4]


@pytest.mark.parametrize(
    ("batch_max", "is_digest", "expected"),
    [
        (1, False, [[[0], [2], [4]], [[1]], [[3]], [[5], [6]], [[7]], [[8]]]),
        (2, False, [[[0, 2], [4]], [[1, 3]], [[5], [6]], [[7]], [[8]]]),
        (2, True, [[[0, 2, 4]], [[1]], [[3]], [[5, 6]], [[7]], [[8]]]),
    ],
)
def test_each_owner_stays_in_one_lane(batch_max, is_digest, expected):
    items = QueueItems(
        QueueItem(owner.lower(), (), (), None, 0, 2 if owner.isupper() else 1, sequence, "", "", 0)
        for sequence, owner in enumerate("abacaDdEf")  # capitals are retries
    )
    lanes = lanes_of(items, batch_max, 10_000 * is_digest, attempts_max=3)
    assert [[[item.sequence for item in batch] for batch in lane] for lane in lanes] == expected


@pytest.mark.parametrize(("attempt", "attempts_max", "lane_count"), [(1, 1, 1), (2, 3, 1), (3, 3, 2)])
def test_last_retries_are_sent_alone(attempt, attempts_max, lane_count):
    items = QueueItems(QueueItem(owner, (), (), None, 0, attempt, 0, "", "", 0) for owner in "ab")
    assert len(lanes_of(items, 10, False, attempts_max)) == lane_count


def test_leases_are_extended_unless_they_were_taken_with_outdated_settings(monkeypatch):
    monkeypatch.setattr(consumer, "EXTEND_INTERVAL_S", 0.0)
    receipts, settled = ["held", "outdated"], []

    async def ask(op, fields, is_failing):
        if op == "settle":
            settled.append((fields["action"], *fields["receipts"]))
            if fields["action"] == "extend":
                leases.close()
        header = {"version": 2, "more": False, "due_in_s": 0, "sequences": [], "attempts": []}
        header["receipts"] = [receipts.pop()] if op == "receive" else []
        return SimpleNamespace(header=header, buffers=[encode_blocks([])])

    async def run():
        await leases.receive(1, version=1)
        await leases.receive(1, version=2)
        await leases.run()

    leases = consumer.Consumer(ask, "default", "q")
    asyncio.run(run())
    assert settled == [("release", "outdated"), ("extend", "held"), ("release", "held")]


def test_untried_batches_go_before_the_parts_of_a_failed_one(monkeypatch):
    sizes = []

    async def post(self, body, headers):
        sizes.append(len(numbers := json.loads(body)))
        return sender.Failure("HTTP 400", 400) if 0 in numbers else None

    async def deliver():
        queue = sender.WatchedQueue(
            "default", "q", sender.Webhook("http://unused.test", "event", 16, concurrency=1)
        )
        found = sender.Sender(None, queue, None)
        found._consumer.nonces_of = lambda batch: [0] * len(batch)
        found._take(QueueItems(QueueItem(str(n), (), (), n, 0, 1, n, "", "", 0) for n in range(48)))
        async with contextlib.aclosing(found._target):
            await found._post_lanes()

    monkeypatch.setattr(sender.Target, "post", post)
    monkeypatch.setattr(sender.Sender, "_start_posters", lambda self: None)
    for wait_s in (math.inf, -1):
        monkeypatch.setattr(sender, "PARTS_WAIT_S", wait_s)
        asyncio.run(deliver())
    parts = [4] * 4 + [1] * 4
    assert sizes == [16, 16, 16, *parts, 16, *parts, 16, 16]
