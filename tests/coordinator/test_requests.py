"""Each request's declaration is complete, and a live cluster keeps to it."""

import contextlib
import itertools

import msgspec
import pytest
import zmq

from pubsub_cluster import Cluster
from pubsub_cluster.coordinator.access.rules import ANYONE
from pubsub_cluster.coordinator.requests import DECLARATIONS, connection
from pubsub_cluster.coordinator.requests.declaration import Declaration, Effect, Request, declarations
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import MAGIC, Op
from pubsub_cluster.protocol.queues import ACTIONS

VALUES = (
    None,
    True,
    False,
    -1,
    0,
    1,
    1.5,
    10**6,
    2**63,
    2**70,
    "",
    "x",
    "\x1e\x1fx",
    [],
    [1],
    ["x"],
    {},
    {"x": 1},
)
VALID = [
    ("ping", {}),
    ("whoami", {}),
    ("subscribe", {"items": [{"id": "x", "expr": "n = 1", "owner": "x"}]}),
    ("update", {"items": [{"id": "x", "expr": "n = 2"}]}),
    ("describe", {"ids": ["x"]}),
    ("list", {}),
    ("changes", {}),
    ("rows", {}),
    ("orders", {}),
    ("bookmarks", {"values": {"x": "1"}}),
    ("search", {"text": "n"}),
    (
        "publish",
        {"batch": {"format": "columns", "event_count": 0, "columns": []}, "batch_id": "b", "publisher": "p"},
    ),
    *itertools.product(
        ("listen", "unlisten"),
        ({"owner": "x"}, {"owner": "x", "durable": "x"}, {"all": True}, {"unmatched": True}),
    ),
    ("acknowledge", {"number": 99, "sequence": 0}),
    ("forget", {"owner": "x", "durable": "x"}),
    *((op, {}) for op in ("sample", "history", "tail", "status", "sets")),
    *(("stats", {"kind": kind}) for kind in ("subscription", "owner", "group")),
    ("previous", {}),
    ("explain", {"id": "x", "holds": True}),
    ("unsubscribe", {"ids": ["x"]}),
    ("apply", {"name": "x", "size": 0, "checksum": 0}),
    ("tune", {"action": "show"}),
    ("schema", {"action": "show"}),
    ("account", {"action": "quota", "name": "x"}),
    *(("queue", {"action": action, "name": "x"}) for action in ACTIONS if action not in ("watch", "delete")),
    ("queue", {"action": "delete", "name": "other"}),
    ("receive", {"name": "x"}),
    ("settle", {"action": "ack", "name": "x", "receipts": []}),
    ("resize", {"shards": 1, "replicas": 1}),
    ("backup", {"path": "relative"}),
    ("restore", {"path": "relative"}),
    ("verify", {}),
    ("scrub", {}),
    ("erase", {"owner": "x"}),
    ("job", {"job": 0}),
    ("hello", {"client": "c", "version": 1}),  # last, because `replies` changes the form of later ones
]


@contextlib.contextmanager
def raw_connection(cluster):
    numbers = itertools.count()

    def ask(op, fields):
        header = {"op": op, "request": str(next(numbers)), **fields}
        socket.send_multipart(
            [MAGIC, msgspec.json.encode(header), *[b'{"n": 1}'] * (op in ("explain", "previous"))]
        )
        while True:
            assert socket.poll(60_000), header
            reply = msgspec.json.decode(socket.recv_multipart()[1])
            if reply.pop("request", None) == header["request"]:
                return reply

    with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
        socket.linger = 0
        socket.connect(f"ipc://{cluster.data_dir}/client.sock")
        yield ask


def variations():
    for op, valid in VALID:
        yield op, valid
        for name, value in itertools.product(sorted(set().union(*DECLARATIONS[op].fields)), VALUES):
            if not (name == "wait_s" and value in (1, 1.5)):  # valid, and slow
                yield op, valid | {name: value}


def check_reply(op, reply):
    fields = {name: value for name, value in reply.items() if name not in ("op", "ok")}
    kind = DECLARATIONS[op].reply
    if kind is replies.Counters:  # msgspec cannot choose among lists; the gateway's tests check the items
        assert fields.keys() == kind.__annotations__.keys()
    else:
        assert msgspec.convert(fields, kind) == fields, op  # it drops undeclared members


@pytest.mark.cluster
def test_any_value_of_any_field_gets_the_declared_reply_or_a_client_error(tmp_path):
    succeeded = set()
    with Cluster(durability="normal") as cluster, raw_connection(cluster) as ask:
        backup = ask("backup", {"path": str(tmp_path / "backup")})
        check_reply("backup", backup)
        for op, fields in [("job", {"job": backup["job"]}), *variations(), ("stop", {})]:
            reply = ask(op, fields)
            if reply["op"] == "error":
                assert reply["error"]["code"] != "cluster_error", (op, fields, reply)
            else:
                check_reply(op, reply)
                succeeded.add(op)
    assert set(Op) - succeeded == {Op.BACKUP, Op.RESTORE}


def test_a_request_without_a_handler_cannot_be_declared():
    class Forgotten(Request[replies.Done]):
        pass

    with pytest.raises(TypeError, match="no handler"):
        Declaration(Op.PING, ANYONE, Effect.REPEATABLE)(Forgotten)


def test_an_op_without_a_declaration_is_noticed():
    with pytest.raises(TypeError, match=r"not declared exactly once.*subscribe"):
        declarations(connection)
