"""Result slots are separate, and pages come back as copies."""

import uuid
from collections.abc import Iterator

import pytest

from pubsub_cluster.shm.buffers.result_slots import ResultSlots
from pubsub_cluster.shm.segments.segment import current_owner


@pytest.fixture
def slots() -> Iterator[ResultSlots]:
    made = ResultSlots.create(current_owner(uuid.uuid4().hex[:8]), 3, 4096)
    yield made
    made.unlink()


def test_slots_are_separate_and_pages_are_copies(slots):
    writer = ResultSlots.attach(slots.name)
    for slot_idx, page in enumerate(writer.pages):
        page[:] = slot_idx
    first = slots.read_page(1, 8)
    writer.pages[1][:] = 9
    assert first == bytes([1] * 8)
    assert [slots.read_page(idx, 4096) for idx in range(3)] == [bytes([value] * 4096) for value in (0, 9, 2)]
