"""Every request that changes something outlasts a kill, and a resend after the restart has no effect."""

import itertools

import orjson

from pubsub_cluster import Schema
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.protocol.access import new_secrets
from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.protocol.messages import Answer, Op, request_frames
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.command_replies import READS, ask_on_new_connection

NOT_STORED = {Op.UNLISTEN, Op.RESIZE, Op.STOP}  # they concern a connection or the running processes
JOBS = {Op.BACKUP, Op.RESTORE, Op.VERIFY, Op.SCRUB}  # `test_failures_end.py` resends these
TYPES = [{"name": "t", "attributes": [{"name": "n"}]}]  # only such a schema can be extended
SCHEMA = Schema.from_json({"attributes": [{"name": "n", "domain": "integer"}], "types": TYPES})


def test_every_change_outlasts_a_kill_and_is_not_applied_twice(monkeypatch):
    numbers, sent = itertools.count(), []

    def ask(frames):
        return orjson.loads(ask_on_new_connection(cluster, frames)[1])

    def change(op, buffers=(), **fields):
        sent.append((op, frames := request_frames(op, f"resent-{next(numbers)}", fields, buffers)))
        reply = ask(frames)
        assert reply.get("ok") and all(one["ok"] for one in reply.get("results", ())), reply
        return reply

    def bookmarks():
        reply = ask(request_frames(Op.BOOKMARKS, "show", {"values": {"source": None}}))
        return reply["epoch"], reply["values"]

    def state():
        queues = {one["name"]: (one["backlog"], one["dead_letters"]) for one in client.queue_list()}
        return {
            "rules": sorted((one.id, one.handle, str(one.expression)) for one in client.subscriptions()),
            "queues": queues | {"mail": None},
            "receivers": sorted(one["name"] for one in client.status()["durable_receivers"]["receivers"]),
            "bookmarks": bookmarks(),
            "accounts": client.account_list(),
            "quotas": client.quota("acme")["quotas"],
            "schema": ask(request_frames(Op.SCHEMA, "show", {"action": "show"})),
            "settings": ask(request_frames(Op.TUNE, "show", {"action": "show"}))["settings"],
        }

    def kill_and_start():
        cluster.kill()
        cluster.start()

    cluster = SimulatedCluster(schema=SCHEMA, durability="normal")
    with cluster, cluster.client() as client:
        client.subscribe_many({"id": name, "expr": "n < 0"} for name in ("edited", "removed"))
        client.listen("eve", durable="forgotten").close()
        for name in "mail", "purged", "deleted":
            client.queue_put(name, attempts_max=1)
        change(Op.SUBSCRIBE, items=[{"expr": "n > 0", "owner": "ann"}])
        change(Op.UPDATE, items=[{"id": "edited", "expr": "n < -1"}])
        change(Op.UNSUBSCRIBE, ids=["removed"])
        # Its buffers are easiest to get from a client. One that reconnected would refuse them elsewhere.
        with cluster.client() as applier, monkeypatch.context() as patch:
            submit = applier._session.connection.submit

            def recording(op, *arguments):
                request, instructions = submit(op, *arguments)
                sent.extend([(op, request.frames)] * (op is Op.APPLY))
                return request, instructions

            patch.setattr(applier._session.connection, "submit", recording)
            applier.apply("shop", [{"id": "in-set", "expr": "n < -5"}])
        number = change(Op.LISTEN, owner="ann", durable="phone")["number"]
        events = payload_from_dicts([{"event_type": "t", "n": n} for n in (1, 2)])
        origin = {"publisher": "p", "batch_id": "b"}
        batch = publication_of(events, Answer.NONE, False, origin, 1 << 20, 10)
        change(Op.PUBLISH, batch.buffers, **batch.fields)
        # A kill may undo these three, which repeats a notification. They must not lose one.
        change(Op.ACKNOWLEDGE, number=number, sequence=1)
        change(
            Op.SETTLE, name="mail", action="ack", receipts=change(Op.RECEIVE, name="mail", max=1)["receipts"]
        )
        client.queue_skip("purged", [1])
        change(Op.QUEUE, action="delete", name="deleted")
        change(Op.FORGET, owner="eve", durable="forgotten")
        change(Op.ERASE, owner="eve")
        change(Op.SCHEMA, action="add_attribute", definition={"name": "at", "domain": "timestamp"})
        change(Op.TUNE, action="freeze")
        change(Op.BOOKMARKS, epoch=bookmarks()[0], values={"source": "1"})
        change(Op.ACCOUNT, action="add", name="kim", settings={"roles": ["publisher"], **new_secrets()[0]})
        change(Op.ACCOUNT, action="quota", name="acme", settings={"subscriptions": 5})
        expected = state()
        change(Op.QUEUE, action="purge", name="purged")
        kill_and_start()
        expected["queues"]["purged"] = (1, 0)
        assert state() == expected

        client.subscribe("n < -2", id="removed")
        client.update("edited", "n < -3")
        client.apply("shop", [{"id": "in-set", "expr": "n < -6"}])
        client.listen("eve", durable="forgotten").close()
        client.queue_put("deleted", owners=["nobody"])
        client.queue_skip("purged", [2])
        client.account_revoke("kim")
        client.quota("acme", subscriptions=6)
        expected = state()
        for op, frames in sent:
            assert ask(frames).get("ok"), op
            assert state() == expected, op

        kill_and_start()  # which ends the lease of the resent `receive`
        wait_until(lambda: 2 in [one.event["n"] for one in client.queue_receive("mail")], "nothing is lost")
        with client.listen("ann", durable="phone", timeout_s=WAIT_S_MAX) as inbox:
            assert any(one.event["n"] == 2 for one in inbox)
    assert {op for op, _ in sent} == set(Op) - READS - NOT_STORED - JOBS
