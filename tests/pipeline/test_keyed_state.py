"""Which states a keyed stream keeps, and what it takes over. None of this needs a Spark session."""

import os
from collections import Counter
from zoneinfo import ZoneInfo

import numpy as np
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

import pyarrow as pa

from pubsub_cluster.alerts.ordering import positions_of
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.keyed import migration
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, HASH, LANE, RANK, SCALE
from pubsub_cluster.pipeline.keyed.ordering import in_order
from pubsub_cluster.pipeline.keyed.records import NEWEST, RECORD, VALUE, joined, records_of
from pubsub_cluster.pipeline.keyed.state import State
from tests.support.systems import replaced_syncs

NOW_S = 1_800_000_000


def state_after(checkpoint, batch_count):
    state = State(None, checkpoint)
    state.finish([], -1, 0, "")
    for batch_id in range(batch_count):
        runs = state.begin(batch_id, checks_files=False)
        state.table(batch_id).mkdir(parents=True)
        for name in ("part-0", ".part-0.crc"):
            (state.table(batch_id) / name).write_bytes(b"rows")
        state.finish(runs if batch_id % 2 else [], batch_id, 0, "")
    return state


def test_a_stream_can_go_back_three_micro_batches(tmp_path):
    state = state_after(tmp_path, 7)
    (state.table(6) / "part-0").write_bytes(b"")
    for batch_id in (7, 3):  # a refusal must delete nothing
        with pytest.raises(StoreError, match="missing or damaged"):
            state.begin(batch_id, checks_files=True)
    assert [one.batch_id for one in state.begin(4, checks_files=True)] == [2, 3]
    assert sorted(os.listdir(state.folder)) == ["2", "3", "3.json"]


def test_a_damaged_earlier_state_costs_no_other(tmp_path):
    state = state_after(tmp_path, 7)
    (state.folder / "5.json").write_bytes(b"")
    state.begin(7, checks_files=True)
    assert sorted(state.recorded()) == [4, 6]


@pytest.fixture
def synced():
    inodes = set()
    with replaced_syncs(lambda descriptor: inodes.add(os.fstat(descriptor).st_ino)):
        yield inodes


def test_runs_are_synced_when_written_and_at_a_start(tmp_path, synced):
    state = state_after(tmp_path, 1)
    table = state.table(0)
    needed = {one.stat().st_ino for one in [*table.iterdir(), table, table.parent, state.folder]}
    assert needed <= synced
    synced.clear()
    state.begin(1, checks_files=True)
    assert needed <= synced


def test_the_repeated_hour_keeps_its_order_between_its_neighbours():
    times = [f"2026-10-25T{one}:00" for one in ("03:00", "02:55", "02:05", "02:50", "01:59")]
    scale, rank = positions_of(times, NOW_S * 10**6, ZoneInfo("Europe/Berlin"))
    events = pa.record_batch({HASH: [1] * 5, LANE: [0, 1, 1, 1, 2], SCALE: scale, RANK: rank})
    order, *_ = in_order(events, records_of(np.zeros(0, np.uint64)), "time", NOW_S, Counter())
    assert order.tolist() == [4, 1, 2, 3, 0]


@pytest.mark.parametrize(
    ("zone", "keys"), [("Asia/Tokyo", [2, 3]), ("Europe/London", [2, 3]), ("UTC", [1, 2, 3])]
)
def test_only_times_that_0_4_0_may_have_overrated_are_forgotten(zone, keys):
    text, number = positions_of(["2026-06-01T23:50:00", NOW_S], NOW_S * 10**6).scale
    old = np.zeros(3, migration._RECORD)
    old["key"], old["name"], old["owner"] = [1, 2, 3], [NEWEST, NEWEST, 7], [text, number, text]
    batch = pa.record_batch({BUCKET: [0, 1], VALUE: [old[:1].tobytes(), old[1:].tobytes()]})
    [converted] = migration._converted(None, True, 0, ZoneInfo(zone), [batch])
    records, counts = joined(converted[VALUE], RECORD)
    assert (records["key"].tolist(), counts[1]) == (keys, 2)
