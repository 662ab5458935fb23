"""At several times the size, the longest turn of any request has at most twice the calls.

The size is that of the stored state: subscriptions, owners, waiting notifications and dead letters. They come
in one batch, or in a batch each. Work inside one call of NumPy or SQLite is not counted.
"""

import time
from functools import partial

import pytest

from pubsub_cluster.client.client import run
from pubsub_cluster.client.following import changed_ids
from pubsub_cluster.coordinator import identities
from pubsub_cluster.coordinator.handlers import describe, search
from pubsub_cluster.coordinator.queues.backlog import dead_letters, lanes, outbox
from pubsub_cluster.coordinator.queues.consuming import consumers, erasure, gathering, scrubbing, searches
from pubsub_cluster.coordinator.queues.deduplication import (
    expiry,
    open_alarms,
    planning,
    table,
    timers,
)
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets, deduplication, writer
from pubsub_cluster.coordinator.queues.routing import intake
from pubsub_cluster.coordinator.queues.store import chunk_cache
from pubsub_cluster.coordinator.subscriptions import addressing
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.queues import ACTIONS
from tests.simulation.cluster import SimulatedCluster
from tests.support.scale import scaled

SIZE, STEP = 120, 8
FACTOR = scaled(10, at_least=5)
CALL_S = 100e-6  # so that the smaller size, too, fills the time slices and the time between checkpoints
STEPS = {
    identities: ["SLICE_ROWS"],
    chunk_cache: ["READ_CHUNKS_MAX"],
    consumers: ["INDEXED_PER_TURN"],
    gathering: ["STEP_CHUNKS"],
    dead_letters: ["STEP_ITEMS"],
    intake: ["AT_ONCE_MATCHES_MAX"],
    lanes: ["STEP_ITEMS"],
    outbox: ["STEP_SHARES"],
    searches: ["STEP_ROWS"],
    addressing: ["STEP_ROWS"],
    planning: ["AT_ONCE_ALERTS_MAX"],
    expiry: ["PAGE_ROWS"],
    table: ["READ_KEYS"],
    erasure: ["STEP_ROWS", "STEP_STRETCHES"],
    scrubbing: ["CHECKPOINT_CHUNKS"],
    timers: ["PAGE_ROWS"],
    open_alarms: ["STEP_ROWS"],
    deduplication: ["STEP_WITHDRAWALS"],
    search: ["ROWS_PER_READ"],
}
ARRAY_STEPS = {
    writer: "WRITE_SIZE_BYTES",
    buckets: "STEP_MATCHES",
    expiry: "PAGE_SIZE_BYTES",
    describe: "ROWS_PER_PAGE_MAX",
}


def in_hours(hours):
    return time.strftime("%H:%M", time.gmtime(time.time() + 3_600 * hours))


def samples(cluster, size, is_one_batch, folder):
    """Yield the name of each request, with a call that sends it. What happens in between is not counted."""
    client, path = cluster.client(timeout_s=3_600), folder / f"{size}.backup"

    def ask(op, **fields):
        def send():
            with client._session:
                return run(client._session.ask(op, fields))

        return send

    def skip(name, sequences):
        assert client.queue_skip(name, sequences) == len(sequences)

    rules = [{"id": f"r{n}", "owner": f"u{n}", "expr": "all = 1"} for n in range(size)]
    client.subscribe("one = 1", owner="u0")
    for name in ("plain", "dead", "lowered", "deleted"):
        client.queue_put(name)
    client.queue_put("daily", key="id", digest_at=in_hours(5))
    number = ask(Op.LISTEN, owner="u0", durable="mail", window=STEP)().header["number"]
    ask(Op.LISTEN, owner="u0", durable="other", window=STEP)()
    for n in range(0 if is_one_batch else size):
        client.publish({"one": 1, "id": n})
    client.apply("s", rules)
    if is_one_batch:
        yield "publish, to every owner", partial(client.publish, {"all": 1, "id": 0}, answer="none")
        yield "publish, replacing", partial(client.publish, {"all": 1, "id": 0}, answer="none")
    yield "publish", partial(client.publish, {"one": 1, "id": 1})

    client.queue_release("deleted", client.queue_receive("deleted", max=size), delay_s=3_600)
    yield "idle", partial(cluster.advance, 1)
    for op in (Op.PING, Op.WHOAMI, Op.STATUS, Op.SAMPLE, Op.TAIL, Op.ORDERS):
        yield op.value, ask(op)
    epoch = ask(Op.BOOKMARKS, values={})().header["epoch"]
    yield "bookmarks", ask(Op.BOOKMARKS, epoch=epoch, values={"source": "1"})
    yield "history", ask(Op.HISTORY, since=int(time.time() * 1e6))
    yield "hello", ask(Op.HELLO, client="c", version=1)
    _, cursor = changed_ids(client, None)
    yield "subscribe", partial(client.subscribe, "n = 1", id="new")
    yield "update", partial(client.update, "new", "n = 2")
    yield "explain", partial(client.explain, "r0", {"all": 1, "id": 0})
    yield "previous", partial(client.explain_previous, {"all": 1, "id": 0})
    yield "describe", partial(client.describe, "new")
    yield "unsubscribe", partial(client.unsubscribe, "new")
    yield "apply", partial(client.apply, "s", rules[1:])
    yield "sets", partial(client.set_members, "s")
    yield "list", ask(Op.LIST, limit=STEP)
    yield "rows", ask(Op.ROWS, limit=STEP)
    yield "changes", partial(changed_ids, client, cursor)
    yield "search", ask(Op.SEARCH, text="nowhere")
    for kind in ("subscription", "owner"):
        yield f"stats, {kind}", ask(Op.STATS, kind=kind, top=STEP)

    yield "listen", ask(Op.LISTEN, owner="u0", durable="mail", window=STEP)
    yield "acknowledge", ask(Op.ACKNOWLEDGE, number=number, sequence=1)
    yield "unlisten", ask(Op.UNLISTEN, owner="u0", durable="mail")
    yield "forget", partial(client.forget, "u0", "other")

    leased = []
    yield "receive", lambda: leased.extend(client.queue_receive("plain", max=STEP))
    yield "settle", lambda: client.queue_ack("plain", leased)
    yield "receive, a digest", partial(client.queue_receive, "daily", max=STEP)
    yield "queue put, a new time", partial(client.queue_put, "daily", key="id", digest_at=in_hours(6))
    yield "queue put, dropping", partial(client.queue_put, "lowered", on_full="drop_oldest", backlog_max=1)
    yield "queue suspend", ask(Op.QUEUE, action="suspend", name="daily")
    cluster.patch.setattr(cluster.parts.durable.timers, "is_injected", True)
    yield "queue clock", ask(Op.QUEUE, action="clock", name=None, skip_s=60)
    cluster.patch.setattr(cluster.parts.durable.timers, "is_injected", False)
    yield "queue resume_all", client.queue_resume_all
    yield "queue resume", partial(client.queue_resume, "daily")
    yield "a step of the clock", partial(cluster.clock.step_wall, 600)
    yield "queue get", partial(client.queue_get, "daily")
    yield "queue list", client.queue_list
    yield "queue check", ask(Op.QUEUE, action="check", name="daily", settings={})
    yield "queue waiting", partial(client.queue_waiting, "daily", owner="nobody")
    yield "queue count", ask(Op.QUEUE, action="count", name="daily")
    yield "queue skip", partial(skip, "dead", [size])
    yield "queue dead, the last", partial(client.queue_dead_letters, "dead")
    skip("dead", range(1, size))
    yield "queue get, behind dead letters", partial(client.queue_get, "dead")
    yield "queue waiting, behind dead letters", partial(client.queue_waiting, "dead", max=1)
    yield "receive, behind dead letters", partial(client.queue_receive, "dead", max=1)
    yield "queue dead", partial(client.queue_dead_letters, "dead", max=STEP)
    yield "erase", partial(client.erase_owner, "nobody")
    yield "scrub", client.scrub
    yield "queue replay", partial(client.queue_replay, "dead")
    skip("dead", range(1, size))
    yield "queue purge", partial(client.queue_purge, "dead")
    yield "queue discard, one owner", partial(client.queue_discard, "plain", owner="u0")
    yield "queue discard, all", partial(client.queue_discard, "daily", all_owners=True)
    yield "receive, after a discard", lambda: (cluster.clock.step_wall(86_400), client.queue_receive("daily"))
    sensors = cluster.client(tenant="sensors", timeout_s=3_600)
    sensors.queue_put("alarms", key="id", hold_s=600, notify_cleared=True)
    sensors.subscribe("id >= 0")
    sensors.publish([{"id": n} for n in range(size)])
    yield "timers", lambda: (cluster.clock.step_wall(600), sensors.queue_receive("alarms", max=1, wait_s=60))
    cluster.advance(5)
    assert sensors.queue_get("alarms")["backlog"] == size
    yield "queue active", partial(sensors.queue_active_page, "alarms", "nobody")
    sensors.queue_delete("alarms")
    yield "queue delete", partial(client.queue_delete, "deleted")
    client.queue_put("hook", webhook={"url": "https://example.com/"})  # the simulation sends no webhook
    yield "queue rotate", partial(client.queue_rotate_secret, "hook")
    yield "queue watch", ask(Op.QUEUE, action="watch", name=None)

    yield "account", partial(client.quota, "default", subscriptions=10**6)
    yield "tune", partial(client.tune_set, "self_check_rows", 5)
    yield "schema", client.schema_show
    yield "resize", partial(client.resize, 1, 2)
    yield "verify", partial(client.verify, sample=1)
    yield "backup", partial(client.backup, path, full=False)
    yield "job", ask(Op.JOB, job=max(cluster.parts.maintenance.jobs))
    yield "restore", ask(Op.RESTORE, path=f"{path}.missing")  # a real one ends with a restart
    yield "stop", ask(Op.STOP)


def longest_turns(size, is_one_batch, folder):
    longest = {}
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        for module, names in STEPS.items():
            for name in names:
                cluster.patch.setattr(module, name, STEP)
        for module, name in ARRAY_STEPS.items():
            cluster.patch.setattr(module, name, SIZE // 3)
        for name, send in samples(cluster, size, is_one_batch, folder):
            cluster.advance(0.7)
            with cluster.counting_calls(CALL_S) as counts:
                send()
                cluster.advance(0.3)  # its checkpoint, and other work that it has left
            longest[name] = max(counts)
    return longest


@pytest.mark.long
@pytest.mark.parametrize("is_one_batch", [True, False])
def test_the_longest_turn_does_not_grow_with_the_size(tmp_path, is_one_batch):
    small, large = (longest_turns(size, is_one_batch, tmp_path) for size in (SIZE, FACTOR * SIZE))
    declared = {op.value for op in Op if op is not Op.QUEUE} | {f"queue {action}" for action in ACTIONS}
    assert not declared - {name.partition(",")[0] for name in small}, "these requests need a sample"
    # Periodic work may fall into a request's turn at one size and not at the other.
    limits = {name: count + max(count, small["idle"]) for name, count in small.items()}
    grown = [f"{name}: {small[name]} to {count}" for name, count in large.items() if count > limits[name]]
    assert not grown, "\n".join(grown)
