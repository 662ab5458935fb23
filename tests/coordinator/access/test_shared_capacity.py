"""One tenant cannot use up the stores and slots that all share."""

import time

import orjson
import pytest

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.listeners import listeners
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.transport.reply_cache import REPLIES_MAX, Reply, ReplyCache
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.workers.retained import messages as wire
from pubsub_cluster.workers.retained import process
from pubsub_cluster.workers.retained.store import Batch, RetainedEvents
from tests.support.outbox_driver import personal_receiver, stage

BUSY, QUIET = qualified("busy", "name"), qualified("quiet", "name")


def retained(published, events_max=100, size_bytes_max=1 << 24):
    events = RetainedEvents(EMPTY_SCHEMA, DEFAULT_LIMITS, events_max, size_bytes_max, 100)
    for publisher, event in published:
        header, buffers, _ = payload_from_dicts([event])
        events.add(Batch(publisher, "b", 0, 0, 100, header, list(map(bytes, buffers))), 0)
    return process.QueryRunner(EMPTY_SCHEMA, DEFAULT_LIMITS, events)


def query_of(tenant, *expressions):
    items = [wire.Wanted(1, orjson.dumps(one), tenant) for one in expressions]
    return process.PendingQuery(wire.Ask(0, 0, 100, items), time.monotonic() + process.ANSWER_S_MAX)


def search(runner, tenant, expression):
    query = query_of(tenant, expression)
    runner.work(query, 0.0)
    return [one["event"]["n"] for one in orjson.loads(query.answers[0])["events"]]


@pytest.mark.parametrize("limit", [{"events_max": 5}, {"size_bytes_max": 3_000}])
def test_a_full_store_drops_retained_events_of_the_largest_tenant(limit):
    runner = retained([(QUIET if n < 2 else BUSY, {"n": n}) for n in range(20)], **limit)
    assert search(runner, "quiet", "n >= 0") == [0, 1]
    assert search(runner, "busy", "n >= 0") == [17, 18, 19]


def test_a_retained_search_does_not_read_another_tenants_texts():
    runner = retained([(BUSY, {"t": "a" * 1_000_000}), (QUIET, {"t": "1", "n": 1})])
    assert search(runner, "quiet", 't MATCHES "[a-m][a-z]{1000}[a-z]{1000}[a-z]{1000}[0-9]|[0-9]"') == [1]


def test_a_retained_search_is_charged_only_for_its_own_work(monkeypatch):
    runner, clock = retained([(QUIET, {"n": 1})]), [0.0]
    answer = runner._answer

    def timed(query, item):
        clock[0] += 4.5 * (item.tenant == "busy")
        return answer(query, item)

    monkeypatch.setattr(runner, "_answer", timed)
    for name in ("monotonic", "thread_time"):
        monkeypatch.setattr(time, name, lambda: clock[0])
    busy, quiet = (query_of(tenant, "n = 1", "n = 1") for tenant in ("busy", "quiet"))
    for query in (busy, quiet) * 2:
        runner.work(query, 0.0)
    assert b"4 s of work" in busy.answers[1]
    assert [orjson.loads(one).get("count") for one in quiet.answers] == [1, 1]


def test_tenant_cannot_use_up_all_durable_receivers():
    outbox = Outbox(OutboxQuotas(receivers_max=10))
    for number in range(8):
        outbox.make(BUSY, str(number))
    with pytest.raises(LimitError, match="reserved for others"):
        outbox.make(BUSY, "more")
    assert outbox.make(QUIET, "first") in outbox.queues


def test_tenant_cannot_use_up_all_listeners(monkeypatch):
    closed = set()

    def send(identity, _frames):
        if identity in closed:
            raise ConnectionError
        return True

    monkeypatch.setattr(listeners, "LISTENERS_MAX", 10)
    delivery = Dispatcher(send)
    for number in range(8):
        delivery.listen(b"%d" % number, BUSY)
    with pytest.raises(LimitError, match="reserved for others"):
        delivery.listen(b"more", BUSY)
    closed.add(b"0")
    delivery.listen(b"more", BUSY)
    delivery.listen(b"first", QUIET)
    assert delivery.listeners.count == 9


@pytest.mark.parametrize("limit", [{"shares_max": 5}, {"all_size_bytes_max": 50}])
def test_a_full_outbox_drops_notifications_of_the_largest_backlog(limit):
    outbox = Outbox(OutboxQuotas(**limit))
    quiet, busy = personal_receiver(outbox, QUIET), personal_receiver(outbox, BUSY)
    for number, owner in enumerate([QUIET] * 2 + [BUSY] * 10):
        outbox.committed(stage(outbox, str(number), {owner: 1}, 10, 10).number)
    assert [(one.waiting_count, one.dropped) for one in (quiet, busy)] == [(2, 0), (3, 7)]


@pytest.mark.parametrize("key", [lambda name: ("batch", name, "b"), lambda name: ("change", "update", name)])
def test_a_busy_tenant_does_not_push_out_the_replies_for_anothers_retries(key):
    cache, reply = ReplyCache(), Reply({})
    keys = [key(QUIET), *(key(f"{BUSY}{number}") for number in range(REPLIES_MAX + 1))]
    for one in keys:
        cache.begin(one, b"c", "r")
        cache.finish(one, reply)
    assert [cache.begin(one, b"c", "r") for one in keys[:3]] == [reply, None, reply]
