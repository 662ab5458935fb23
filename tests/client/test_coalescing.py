"""Coalescing against a fake session: the number of batches in flight."""

from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from pubsub_cluster.calls.encoding import Batch, Publication
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.coalescing import (
    COALESCED_VALUES_MAX,
    PARTS_IN_FLIGHT,
    BatchPublisher,
    publish_list,
)
from pubsub_cluster.protocol.messages import Answer, Message

EVENTS = 3


class Session:
    """Counts the batches that were sent and are not answered."""

    def __init__(self) -> None:
        self.unanswered = self.most = self.requests = 0
        self.connection = SimpleNamespace(forget=lambda _: None)

    async def send(self, _: Any, fields: Mapping[str, Any], buffers: Any, needs: None) -> Any:
        self.requests += 1
        self.unanswered += fields["batches"]
        self.most = max(self.most, self.unanswered)
        return SimpleNamespace(batches=fields["batches"], place=None, error=None)

    async def wait(self, request: Any) -> Message:
        batches = request.batches
        self.unanswered -= batches
        counts = np.ones(EVENTS * batches, np.int64)
        header = {"event_count": len(counts), "match_count": len(counts), "generation": 1, "version": 1}
        return Message("reply", "", header, [counts.tobytes()])


def publication(batches: Sequence[Batch]) -> Publication:
    return Publication({"batches": len(batches)}, [], Answer.COUNTS, False, {})


@pytest.mark.parametrize("is_stacked", [True, False])
@pytest.mark.parametrize(("in_flight", "count"), [(8, 5), (16, 40), (64, 200), (65, 9)])
def test_batches_in_flight_stay_within_the_limit(in_flight: int, count: int, is_stacked: bool) -> None:
    async def alone(batch: Batch) -> Publication:
        return publication([batch])

    async def stacked(batches: Sequence[Batch]) -> Publication | None:
        return publication(batches) if is_stacked else None

    async def publish() -> list[int]:
        batches = [{"x": np.zeros(EVENTS, np.int64)}] * count
        ways = BatchPublisher(alone, stacked, None)  # type: ignore[arg-type]
        return [one.match_count async for one in publish_list(session, batches, in_flight, ways)]  # type: ignore[arg-type]

    session = Session()
    assert run(publish()) == [EVENTS] * count
    at_once = in_flight // PARTS_IN_FLIGHT
    assert min(count, in_flight - at_once) <= session.most <= in_flight
    assert session.requests == (-(-count // at_once) if is_stacked else count)
    assert session.unanswered == 0 and EVENTS * count < COALESCED_VALUES_MAX
