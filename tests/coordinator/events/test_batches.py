"""Replies that are cut from a worker's result."""

from types import SimpleNamespace

import numpy as np

from pubsub_cluster.coordinator.events.batches import BatchService, _replies
from pubsub_cluster.coordinator.events.open_batch import OpenBatch
from pubsub_cluster.protocol.messages import Answer, parse_message


def test_a_small_reply_does_not_keep_a_large_result_alive():
    head = np.array([1_000, 4_048, 1_000, 0, 0, 1_000], np.int64).tobytes()
    result = head + bytes(4_000) + np.int64(1_000).tobytes()
    publication = SimpleNamespace(form=SimpleNamespace(event_count=1), answer=Answer.COUNTS, ids=False)
    [(_, reply)] = _replies(OpenBatch([publication], 1, 3, 7, None, 0, None, None, result=result))
    assert type(reply.buffers[0]) is bytes
    message = parse_message(reply.frames("r"))
    assert message.header["match_count"] == np.frombuffer(message.buffers[0], np.int64).item() == 1_000


def test_very_many_matches_are_left_to_later_turns_even_if_nobody_is_notified():
    idle = SimpleNamespace(active=False, unmatched={}, multicast=SimpleNamespace(flush=list))
    service = BatchService(None, None, idle, idle, None, None, None)
    publication = SimpleNamespace(
        form=SimpleNamespace(event_count=1), answer=Answer.NONE, is_repeat=False, is_dry_run=False, tenant="t"
    )
    for count, later in [(1_000, []), (2_000_000, [0])]:
        result = np.array([count, 48, count, 0, 0, count], np.int64).tobytes()
        batch = OpenBatch([publication], 1, 3, 7, None, 0, None, None, result=result)
        assert service.answer(batch, ())[1] == later
