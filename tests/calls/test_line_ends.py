"""Line ends of NDJSON do not count against the batch size limit."""

import pytest

from pubsub_cluster import Engine, LimitError, Limits
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.protocol.messages import Answer

LINE, COUNT = b'{"a":1}', 5_000
DOCUMENT, SIZE_BYTES = b"\n".join([LINE] * COUNT), COUNT * (len(LINE) + 8) + 8


def test_a_client_sends_lines_that_fit_without_their_ends():
    publication = publication_of(DOCUMENT, Answer.NONE, False, {}, SIZE_BYTES, COUNT)
    assert LINE * COUNT in bytes(publication.buffers[-1])
    with pytest.raises(LimitError):
        publication_of(DOCUMENT, Answer.NONE, False, {}, SIZE_BYTES - 1, COUNT)


def test_an_engine_matches_lines_that_fit_without_their_ends():
    engine = Engine(limits=Limits(batch_size_bytes_max=SIZE_BYTES))
    engine.subscribe("a = 1")
    assert engine.publish(DOCUMENT).match_count == COUNT
