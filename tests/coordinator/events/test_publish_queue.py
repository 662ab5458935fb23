"""Coalescing of small publications: which may be combined, in what order, and the resulting chunk."""

from dataclasses import replace
from typing import Any

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.base.errors import BusyError, CallerError, LimitError, ProtocolError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.events import batch_headers, publish_queue
from pubsub_cluster.coordinator.events.batch_headers import BatchShape, BatchShapeCache
from pubsub_cluster.coordinator.events.publish_queue import Publication, PublishQueue, joined
from pubsub_cluster.protocol.batch import check_payload, payload_from_dicts, payload_from_json
from pubsub_cluster.protocol.messages import Answer, packed

SIZE_BYTES_MAX = DEFAULT_LIMITS.batch_size_bytes_max


def publication(
    number: int,
    events: list[dict[str, Any]],
    form: str = "msgpack",
    at: int | None = None,
    publisher: str = "p",
) -> Any:
    lines = b"\n".join(map(msgspec.json.encode, events))
    made = payload_from_json(lines) if form == "json" else payload_from_dicts(events)
    return Publication(
        ("batch", publisher, str(number)),
        Answer.HANDLES,
        False,
        at,
        BatchShape(made.header),
        made.buffers,
        made.size_bytes,
    )


PUBLICATIONS = st.lists(
    st.tuples(
        st.integers(0, 5),
        st.sampled_from(["json", "msgpack"]),
        st.sampled_from([None, 1]),
        st.booleans(),
        st.sampled_from("pqr"),
    ),
    max_size=30,
)


@given(PUBLICATIONS)
def test_coalescing_keeps_order_and_does_not_mix_formats_or_times(
    drawn: list[tuple[int, str, int | None, bool, str]],
) -> None:
    queue = PublishQueue(SIZE_BYTES_MAX)
    made = []
    for number, (count, form, at, alone, publisher) in enumerate(drawn):
        made.append(publication(number, [{"x": number, "y": i} for i in range(count)], form, at, publisher))
        made[-1].alone = alone
        queue.add(made[-1])
    groups = []
    while len(queue):
        groups.append(queue.take())
    taken = [found for group in groups for found in group]
    assert len(taken) == len(made)
    for publisher in "pqr":
        own = [each for each in made if each.key[1] == publisher]
        assert [found for found in taken if found.key[1] == publisher] == own
    for group in groups:
        assert len({(found.form.format, found.at) for found in group}) == 1
        assert len(group) == 1 or not any(found.alone for found in group)
        header_json, buffers = joined(group)
        header = msgspec.json.decode(header_json)
        check_payload(header, buffers)
        offsets = np.frombuffer(buffers[0], np.int64).tolist()
        assert header["event_count"] == sum(found.form.event_count for found in group) == len(offsets) - 1
        assert bytes(buffers[1]) == b"".join(bytes(found.buffers[1]) for found in group)


def test_a_group_has_a_bounded_number_of_events() -> None:
    queue = PublishQueue(SIZE_BYTES_MAX)
    events = [{"x": 1}] * publish_queue.SMALL_EVENTS_MAX
    for number in range(20):
        queue.add(publication(number, events))
    while len(queue):
        assert sum(found.form.event_count for found in queue.take()) <= publish_queue.GROUP_EVENTS_MAX


def test_a_group_has_no_more_bytes_than_a_batch() -> None:
    events = [{"x": "a" * 100}]
    size_bytes = publication(0, events).size_bytes
    queue = PublishQueue(3 * size_bytes + 1)
    for number in range(7):
        queue.add(publication(number, events))
    assert [len(queue.take()) for _ in range(3)] == [3, 3, 1]


@pytest.mark.parametrize(("columns", "expected"), [(1, 4), (2, 4), (4, 3), (8, 1)])
def test_a_group_of_columns_is_bounded_by_values_and_events(
    columns: int, expected: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publish_queue, "GROUP_COLUMNS_VALUES_MAX", 24)
    header = {**DENSE, "columns": [{"name": str(name), "type": "int64"} for name in range(columns)]}
    form = BatchShape(header, [16] * columns)
    queue = PublishQueue(SIZE_BYTES_MAX)
    for number in range(5):
        frames = [bytes(form.frame_bytes)]
        queue.add(Publication(("batch", "p", str(number)), Answer.HANDLES, False, None, form, frames, 16))
    assert len(queue.take()) == expected


def test_members_of_a_failed_group_are_retried_first_and_alone() -> None:
    queue = PublishQueue(SIZE_BYTES_MAX)
    for number in range(3):
        queue.add(publication(number, [{"x": number}]))
    group = queue.take()
    queue.add(publication(3, [{"x": 3}]))
    queue.add(publication(4, [{"x": 4}]))
    queue.put_back(group)
    names = []
    while len(queue):
        names.append([found.key[-1] for found in queue.take()])
    assert names == [["0"], ["1"], ["2"], ["3", "4"]]


@pytest.mark.parametrize("form", ["msgpack", "json"])
def test_publisher_waits_for_at_most_one_group_of_another(form: str) -> None:
    queue = PublishQueue(SIZE_BYTES_MAX)
    for number in range(2_000):
        queue.add(publication(number, [{"x": 1}], publisher="flood"))
    queue.add(publication(0, [{"x": 1}], form, publisher="single"))
    groups = [queue.take(), queue.take()]
    assert "single" in [found.key[1] for found in groups[0 if form == "msgpack" else 1]]


def test_publisher_with_many_batches_leaves_room_for_others() -> None:
    queue = PublishQueue(SIZE_BYTES_MAX)
    with pytest.raises(BusyError):
        for number in range(publish_queue.WAITING_MAX):
            queue.add(publication(number, [{"x": 1}], publisher="flood"))
    queue.add(publication(0, [{"x": 1}], publisher="single"))
    with pytest.raises(BusyError):
        queue.add(publication(1, [{"x": 1}], publisher="single"))


def test_large_batches_and_general_columns_are_not_coalesced() -> None:
    assert publication(0, [{"x": 1}]).small
    assert not publication(0, [{"x": 1}] * (publish_queue.SMALL_EVENTS_MAX + 1)).small
    assert not publication(0, [{"x": "a" * publish_queue.SMALL_SIZE_BYTES_MAX}]).small
    columns = {"format": "columns", "event_count": 1, "columns": []}
    assert not Publication(("batch", "p", "b"), Answer.HANDLES, False, None, BatchShape(columns), [], 0).small


def test_number_of_waiting_publications_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(publish_queue, "WAITING_MAX", 4)
    queue = PublishQueue(SIZE_BYTES_MAX)
    for number in range(2):
        queue.add(publication(number, [{"x": 1}]))
    with pytest.raises(BusyError) as caught:
        queue.add(publication(2, [{"x": 1}]))
    assert caught.value.fields["retry_after_s"] > 0
    queue.take()
    queue.add(publication(2, [{"x": 1}]))


DENSE = {"format": "columns", "event_count": 2, "columns": [{"name": "x", "type": "int64"}]}


def form_of(forms: BatchShapeCache, batch: Any, sizes: Any = msgspec.UNSET) -> BatchShape:
    given = sizes if sizes is msgspec.UNSET else msgspec.Raw(msgspec.json.encode(sizes))
    return forms.of(msgspec.Raw(msgspec.json.encode(batch)), given)


def test_packed_single_events_share_a_shape_and_are_still_validated():
    forms, batch = BatchShapeCache(DEFAULT_LIMITS), msgspec.Raw(b'{"format":"json","event_count":1}')

    def read(offsets, document, extra=b""):
        sizes, frame = packed([np.array(offsets, np.int64).tobytes(), document])
        form, frames, size_bytes = forms.read(batch, msgspec.Raw(msgspec.json.encode(sizes)), [frame + extra])
        return form, bytes(form.buffers(frames)[1]), size_bytes

    read([0, 2], b"{}")
    found = [read([0, size], b"x" * size) for size in range(20)]
    assert [one[1:] for one in found] == [(b"x" * size, 16 + size) for size in range(20)]
    assert len({id(one[0]) for one in found}) == 1
    for wrong in (([1, 2], b"{}"), ([0, 3], b"{}"), ([0, -1], b"{}"), ([0, 2], b"{}", bytes(8))):
        with pytest.raises(ProtocolError):
            read(*wrong)


def test_batch_shape_is_parsed_once() -> None:
    forms = BatchShapeCache(DEFAULT_LIMITS)
    first = form_of(forms, DENSE, [16])
    assert form_of(forms, DENSE, [16]) is first
    assert form_of(forms, DENSE) is not first
    assert first.is_dense and first.frame_bytes == 16
    assert first.check([bytes(16)], DEFAULT_LIMITS) == 16


def test_narrow_columns_of_equal_width_are_dense() -> None:
    narrow = {**DENSE, "columns": [{"name": name, "type": "int16"} for name in "xy"]}
    form = form_of(BatchShapeCache(DEFAULT_LIMITS), narrow, [4, 4])
    assert form.is_dense and (form.frame_bytes, form.part_bytes, form.value_count) == (16, 4, 4)
    assert form.check([bytes(16)], DEFAULT_LIMITS) == 8
    mixed = {**DENSE, "columns": [{"name": "x", "type": "int16"}, {"name": "y", "type": "int32"}]}
    assert not form_of(BatchShapeCache(DEFAULT_LIMITS), mixed, [4, 8]).is_dense


@pytest.mark.parametrize(
    ("batch", "sizes"),
    [
        (DENSE, msgspec.UNSET),
        (DENSE, [16.0]),
        (DENSE, [8]),
        ({**DENSE, "event_count": 0}, [0]),
        ({**DENSE, "columns": []}, []),
        ({**DENSE, "columns": [{"name": "x", "type": "utf8"}]}, [16]),
        ({**DENSE, "columns": [{"name": "x", "type": "int64", "valid": True}]}, [16]),
        ({"format": "json", "event_count": 2}, [16]),
    ],
)
def test_only_numeric_columns_without_gaps_are_dense(batch: Any, sizes: Any) -> None:
    assert not form_of(BatchShapeCache(DEFAULT_LIMITS), batch, sizes).is_dense


def test_frames_that_do_not_fit_their_shape_are_refused() -> None:
    forms = BatchShapeCache(DEFAULT_LIMITS)
    for frames in ([bytes(15)], [bytes(17)], [], [bytes(16), b""]):
        with pytest.raises(ProtocolError):
            form_of(forms, DENSE, [16]).check(frames, DEFAULT_LIMITS)
    tight = replace(DEFAULT_LIMITS, batch_size_bytes_max=15)
    with pytest.raises(LimitError):
        form_of(forms, DENSE, [16]).check([bytes(16)], tight)
    for sizes in (None, 16, {"0": 16}):
        with pytest.raises(ProtocolError):
            form_of(forms, DENSE, sizes)
    for batch in (None, [], {"format": "columns"}, {"format": "json", "event_count": 1 << 70}):
        with pytest.raises(CallerError):
            form_of(forms, batch)


def test_shape_cache_is_bounded_by_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_headers, "FORMS_MAX", 2)
    forms = BatchShapeCache(DEFAULT_LIMITS)
    known = [form_of(forms, {**DENSE, "event_count": count}) for count in range(1, 4)]
    assert form_of(forms, {**DENSE, "event_count": 3}) is known[2]
    assert form_of(forms, {**DENSE, "event_count": 1}) is not known[0]


def test_shape_cache_is_bounded_by_size(monkeypatch: pytest.MonkeyPatch) -> None:
    text_size_bytes = len(msgspec.json.encode(DENSE)) + len(msgspec.json.encode([16]))
    monkeypatch.setattr(batch_headers, "FORMS_SIZE_BYTES_MAX", 2 * text_size_bytes)
    forms = BatchShapeCache(DEFAULT_LIMITS)
    known = [form_of(forms, {**DENSE, "event_count": count}, [16]) for count in range(1, 4)]
    assert form_of(forms, {**DENSE, "event_count": 3}, [16]) is known[2]
    assert form_of(forms, {**DENSE, "event_count": 1}, [16]) is not known[0]
    monkeypatch.setattr(batch_headers, "HEADS_SIZE_BYTES_MAX", 2 * len(known[1].head(2).text))
    heads = [known[1].head(count) for count in (2, 3, 4)]
    assert known[1].head(4) is heads[2]
    assert known[1].head(2) == heads[0] and known[1].head(2) is not heads[0]


def test_rows_with_time_columns_are_coalesced_only_with_similar_rows() -> None:
    plain, *timed = (publication(number, [{"ts": 1}]) for number in range(3))
    for each in timed:
        each.form = BatchShape(plain.form.batch | {"times": {"ts": "utc"}})
    assert timed[0].goes_with(timed[1]) and not plain.goes_with(timed[0])
    assert msgspec.json.decode(joined(timed)[0])["times"] == {"ts": "utc"}
