"""Replies that are cut from a worker's result."""

from types import SimpleNamespace

import numpy as np

from pubsub_cluster.coordinator.events.batches import replies_of
from pubsub_cluster.coordinator.events.open_batch import OpenBatch
from pubsub_cluster.protocol.messages import Answer, parse_message


def test_a_small_reply_does_not_keep_a_large_result_alive():
    head = np.array([1_000, 4_048, 1_000, 0, 0, 1_000], np.int64).tobytes()
    result = head + bytes(4_000) + np.int64(1_000).tobytes()
    publication = SimpleNamespace(form=SimpleNamespace(event_count=1), answer=Answer.COUNTS, ids=False)
    [(_, reply)] = replies_of(OpenBatch([publication], 1, 3, 7, None, 0, None, None, result=result))
    assert type(reply.buffers[0]) is bytes
    message = parse_message(reply.frames("r"))
    assert message.header["match_count"] == np.frombuffer(message.buffers[0], np.int64).item() == 1_000
