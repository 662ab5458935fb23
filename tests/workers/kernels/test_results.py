"""Merging shards and writing reply bodies, compared with their definitions."""

from itertools import accumulate

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.protocol.messages import packed
from pubsub_cluster.shm.buffers import results
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow
from pubsub_cluster.workers.results import ResultWriter, output_over

HANDLES = [5, 2, 8, 1, 7, 3]
IDS = ["t/a", "t/é" * 4, "t/", "t/dd", "t/12345678", "t/f"]
OWNERS = ["x", "y", None, "x", "y", "x"]
ROW_SETS = st.sets(st.integers(0, len(HANDLES) - 1))


def make_writer():
    catalogue = CatalogueWriter.in_memory(64)
    catalogue.append_many(
        [NewRow(*row, NormalForm((), ((),))) for row in zip(HANDLES, IDS, OWNERS, strict=True)]
    )
    return ResultWriter(CatalogueReader.of(catalogue)), catalogue


def by_handle(rows):
    return sorted(rows, key=HANDLES.__getitem__)


def words(values):
    return np.array(list(values), np.int64).tobytes()


def write(writer, events, plan=b""):
    offsets = np.array([0, *accumulate(map(len, events))])
    rows = np.array([row for event in events for row in by_handle(event)], np.int32)
    size = writer.write(offsets, rows, plan, output_over(np.zeros(8, np.uint8)))
    out = np.full(size, 255, np.uint8)  # stale bytes must not show in a body
    assert writer.write(offsets, rows, plan, output_over(out)) == size
    return out.tobytes()


@settings(deadline=None)
@given(st.lists(st.tuples(ROW_SETS, ROW_SETS, ROW_SETS), max_size=5))
def test_merge_is_the_union_in_handle_order(events):
    writer, _ = make_writer()
    shards = [write(writer, [event[shard] for event in events]) for shard in range(3)]
    offsets, rows = writer.merge(shards, len(events))
    found = [rows[offsets[idx] : offsets[idx + 1]].tolist() for idx in range(len(events))]
    assert found == [by_handle(set().union(*event)) for event in events]


@settings(deadline=None)
@given(
    st.lists(
        st.tuples(
            st.lists(ROW_SETS, max_size=3),
            st.integers(results.NO_BODY, results.HANDLES_AND_IDS),
            st.sampled_from([0, 2]),
            st.sampled_from([None, "x", "y", "unknown"]),
        ),
        max_size=4,
    )
)
def test_each_body_has_the_buffers_of_its_reply(publications):
    writer, catalogue = make_writer()
    numbers = {None: results.ALL_OWNERS, "unknown": results.NO_OWNER}
    numbers |= {owner: catalogue.owner_number(owner) for owner in "xy"}
    plan = b"".join(
        results.PLAN_ENTRY.pack(len(events), kind, skip, numbers[owner])
        for events, kind, skip, owner in publications
    )
    all_events = [event for events, *_ in publications for event in events]
    result = write(writer, all_events, plan)
    _, rows = results.matches_of(result, len(all_events), len(publications))
    assert rows.tolist() == [row for event in all_events for row in by_handle(event)]
    directory = results.directory_of(result, len(publications))
    for number, (events, kind, skip, owner) in enumerate(publications):
        shown = [[row for row in by_handle(event) if owner in (None, OWNERS[row])] for event in events]
        flat = [row for event in shown for row in event]
        ids = [IDS[row].encode()[skip:] for row in flat]
        with_handles = [words([0, *accumulate(map(len, shown))]), words(HANDLES[row] for row in flat)]
        with_ids = [*with_handles, words([0, *accumulate(map(len, ids))]), b"".join(ids)]
        _, body = packed([[], [words(map(len, shown))], with_handles, with_ids][kind])
        start, match_count, _ = directory[1 + 3 * number : 4 + 3 * number]
        assert (result[start : start + len(body)], match_count) == (body, len(flat))


def test_a_body_beyond_the_frame_limit_is_left_out(monkeypatch):
    monkeypatch.setattr("pubsub_cluster.workers.results.REPLY_FRAME_SIZE_BYTES_MAX", 16)
    plan = results.PLAN_ENTRY.pack(1, results.HANDLES, 0, results.ALL_OWNERS) * 2
    directory = results.directory_of(write(make_writer()[0], [{0, 1}, {2}], plan), 2)
    assert directory[1:3] == [results.TOO_LARGE, 2] and directory[4] > 0
