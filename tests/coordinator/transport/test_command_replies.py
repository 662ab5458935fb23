"""A resent command has the effect of one, and gets the first reply."""

import itertools
import tracemalloc

import orjson

from pubsub_cluster import Schema
from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.requests import DECLARATIONS
from pubsub_cluster.coordinator.requests.declaration import Effect
from pubsub_cluster.coordinator.transport.command_replies import KEPT_S, CommandReplies
from pubsub_cluster.coordinator.transport.reply_cache import REPLIES_MAX, Reply
from pubsub_cluster.protocol.messages import Message, Op, request_frames
from pubsub_cluster.protocol.queues import ACTIONS
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import wait_until
from tests.support.command_replies import READS, ask_on_new_connection

SAME_WHEN_REPEATED = {Op.BOOKMARKS, Op.LISTEN, Op.UNLISTEN, Op.ACKNOWLEDGE, Op.STOP}
WORK = {Op.PUBLISH, Op.SUBSCRIBE, Op.UPDATE, Op.UNSUBSCRIBE, Op.APPLY}
COMMANDS = {one.op for one in DECLARATIONS.values() if one.effect is Effect.COMMAND}


class Harness:
    def __init__(self):
        self.sent, self.is_connected = [], True
        self.commands = CommandReplies(self._offer, self._offer)

    def _offer(self, identity, frames):
        self.sent.append((identity, orjson.loads(frames[1]).get("n")))
        return self.is_connected

    def begin(self, request="r", identity=b"first", sender="ann", op=Op.QUEUE, **fields):
        return self.commands.begin(
            sender, identity, Message(op, request, {"request": request, **fields}, []), 0.0
        )

    def answer(self, request="r", error=None):
        self.commands.send(b"first", Reply({"n": 1}, error=error).frames(request))


def test_every_op_reads_or_is_safe_to_resend():
    assert sorted([*READS, *SAME_WHEN_REPEATED, *WORK, *COMMANDS]) == sorted(Op)


def test_a_command_in_progress_is_answered_on_the_newest_connection():
    one = Harness()
    assert one.begin() and not one.begin(identity=b"second")
    one.answer()
    assert not one.begin(identity=b"third")
    assert one.sent == [(b"second", 1), (b"third", 1)]


def test_a_reply_goes_only_to_the_same_sender_and_request():
    one = Harness()
    one.begin()
    one.answer()
    assert one.begin(sender="bob", identity=b"second") and one.begin(name="other") and one.begin("next")
    assert len(one.sent) == 1


def test_a_command_without_an_effect_is_tried_again():
    one = Harness()
    one.begin()
    one.answer(error=BusyError("busy"))
    assert one.begin()
    one.is_connected = False
    assert not one.commands.offer(b"first", Reply({}).frames("r"))
    assert one.begin()


def test_a_reply_outlasts_those_of_other_ops_but_not_its_time():
    one = Harness()
    one.begin()
    one.answer()
    for number in range(REPLIES_MAX + 1):
        one.begin(str(number), op=Op.SETTLE)
        one.answer(str(number))
    one.commands.tick(KEPT_S - 1)
    assert not one.begin() and not one.begin("1", op=Op.SETTLE) and one.begin("0", op=Op.SETTLE)
    one.commands.tick(KEPT_S + 1)
    assert one.begin()


def test_every_command_sent_on_two_connections_has_one_effect_and_one_reply(tmp_path):
    numbers, tried = itertools.count(), set()

    def twice(op, **fields):
        frames = request_frames(op, f"resent-{next(numbers)}", fields)
        first = ask_on_new_connection(cluster, frames)
        reply = orjson.loads(first[1])
        assert reply.get("ok"), reply
        assert ask_on_new_connection(cluster, frames) == first, (op, fields)
        tried.update([op, (op, fields.get("action"))])
        return reply

    def finish(reply):
        wait_until(lambda: job(reply["job"])["state"] == "done", "the job")

    def job(number):
        return orjson.loads(ask_on_new_connection(cluster, request_frames(Op.JOB, "job", {"job": number}))[1])

    types = [{"name": "t", "attributes": [{"name": "n"}]}]  # only such a schema can be extended
    schema = Schema.from_json({"attributes": [{"name": "n", "domain": "integer"}], "types": types})
    cluster = SimulatedCluster(
        schema=schema, durability="normal", webhook_allow=["127.0.0.1"], injected_clock=True
    )
    with cluster, cluster.client() as client:
        hook = {"owners": ["nobody"], "webhook": {"url": "http://127.0.0.1:9/"}}
        assert "secret" in twice(Op.QUEUE, action="put", name="hook", settings=hook)["result"]
        for action in "rotate", "suspend", "resume", "resume_all", "clock", "delete":
            twice(Op.QUEUE, action=action, name="hook")

        twice(Op.QUEUE, action="put", name="mail", settings={"attempts_max": 1})
        client.subscribe("n > 0", owner="ann")
        client.subscribe("n > 0", owner="bob")
        client.publish([{"event_type": "t", "n": 1}])
        for action in "replay", "purge":
            receipts = twice(Op.RECEIVE, name="mail", max=1, wait_s=10)["receipts"]
            assert twice(Op.SETTLE, name="mail", action="nack", receipts=receipts)["settled"] == 1
            assert twice(Op.QUEUE, action=action, name="mail")["result"] == {"count": 1}

        client.publish([{"event_type": "t", "n": 1}])
        assert twice(Op.QUEUE, action="skip", name="mail", sequences=[3])["result"]["count"] == 1
        assert twice(Op.QUEUE, action="discard", name="mail", all_owners=True)["result"]["count"] == 2

        client.listen("eve", durable="phone").close()
        assert twice(Op.FORGET, owner="eve", durable="phone")["forgotten"]
        twice(Op.SCHEMA, action="add_attribute", definition={"name": "at", "domain": "timestamp"})
        twice(Op.TUNE, action="now")
        twice(Op.RESIZE, shards=1, replicas=1)
        client.account_add("kim", roles=["publisher"])
        twice(Op.ACCOUNT, action="revoke", name="kim")
        assert twice(Op.ERASE, owner="eve")["next"] is None
        finish(twice(Op.SCRUB))
        finish(twice(Op.VERIFY))
        finish(twice(Op.BACKUP, path=str(tmp_path / "backup"), full=False))
        twice(Op.RESTORE, path=str(tmp_path / "backup"))
    assert tried >= COMMANDS
    assert {action for action in ACTIONS if (Op.QUEUE, action) not in tried} == {
        "check", "get", "list", "dead", "waiting", "watch", "active", "count",
    }  # fmt: skip


def test_a_kept_reply_does_not_hold_the_buffer_of_the_encoder():
    harness, count = Harness(), 500
    tracemalloc.start()
    try:
        for request in map(str, range(count)):
            harness.begin(request)
            harness.answer(request)
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held_bytes < 1_000 * count
