"""Request routing in the coordinator, without sockets."""

from types import SimpleNamespace
from typing import Any

import pytest

from pubsub_cluster.coordinator.routing import RequestRouter
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.messages import Message, parse_message


@pytest.mark.parametrize("value", [1 << 70, object()])
def test_a_reply_that_cannot_be_encoded_becomes_an_error(value: Any) -> None:
    sent: list[Any] = []
    frontend = SimpleNamespace(send=lambda identity, frames: sent.append((identity, frames)))
    parts: Any = SimpleNamespace(frontend=frontend, publishing=SimpleNamespace(is_in_use=bool))
    router: Any = RequestRouter(parts, lambda: None)
    router._route = lambda *_: Reply({"items": [value]})
    router.handle(b"me", Message("stats", "r", {"kind": "owner"}, []), 0.0)
    [(identity, frames)] = sent
    reply = parse_message(frames)
    assert (identity, reply.op, reply.request) == (b"me", "error", "r")
    assert reply.header["error"]["code"] == "cluster_error"
