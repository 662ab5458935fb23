"""Sends requests without the client."""

import os
from typing import Any

import orjson
import zmq

from pubsub_cluster import Cluster


def raw_request(cluster: Cluster, frames: list[bytes]) -> dict[str, Any]:
    """Send frames as they are; return the header of the reply."""
    context = zmq.Context()
    socket = context.socket(zmq.DEALER)
    try:
        socket.connect(cluster.started["endpoint"])
        socket.send_multipart(frames)
        assert socket.poll(60_000), "no answer"
        body: dict[str, Any] = orjson.loads(socket.recv_multipart()[1])
        return body
    finally:
        socket.close(0)
        context.term()


def publish_header(batch: Any, **more: Any) -> bytes:
    fields = {
        "op": "publish",
        "request": os.urandom(4).hex(),
        "publisher": "raw",
        "batch_id": os.urandom(4).hex(),
    }
    return orjson.dumps({**fields, "batch": batch, **more})
