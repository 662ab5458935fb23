"""The record that `SharedIndex` readers follow."""

from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.index.state import (
    IndexSegments,
    IndexState,
    IndexStateWriter,
    attach_record,
    decode_state,
)
from pubsub_cluster.shm.segments.lease import LeaseProbe, hold_lease
from pubsub_cluster.shm.segments.owner import SegmentName, current_owner, unlink_segment

OWNER = current_owner("5a4ed1d0")


def test_a_write_that_stops_at_any_byte_leaves_the_old_record_or_the_new() -> None:
    old, new = (
        IndexState(IndexSegments(*range(n, n + 4)), n, -n, CatalogueCounts(*range(n, n + 10)))
        for n in (1, 1 << 40)
    )
    with hold_lease(OWNER):
        writer = IndexStateWriter(OWNER)
        record = attach_record(OWNER)
        unlink_segment(str(SegmentName(OWNER, "index_state", 1)))
        assert decode_state(record.tobytes()) is None
        writer.write(old)
        before = record.tobytes()
        writer.write(new)
        after = record.tobytes()
        writer.close()
    assert decode_state(record.tobytes()) is None
    assert {decode_state(after[:cut] + before[cut:]) for cut in range(len(after) + 1)} == {old, new}


def test_a_probe_does_not_mistake_the_next_lease_for_its_own() -> None:
    with hold_lease(OWNER):
        probe = LeaseProbe(OWNER)
        assert probe.is_held()
    with hold_lease(OWNER):
        assert not probe.is_held() and LeaseProbe(OWNER).is_held()
