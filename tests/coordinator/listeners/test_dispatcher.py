"""The notifications of a publication against a plain reference, and the dispatcher's pushes."""

import itertools
from collections import defaultdict
from typing import Any

import numpy as np
import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.coordinator.listeners import listeners as listeners_module
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.listeners.listeners import NO_OWNER, Listeners
from pubsub_cluster.coordinator.listeners.multicast.sender import record_columns
from pubsub_cluster.coordinator.listeners.notifications import (
    NotificationBatch,
    build_notifications,
)
from pubsub_cluster.coordinator.listeners.pushes import NOTIFIED_SIZE_BYTES_MAX
from tests.support.dispatched_rows import Rows, merged_of

OWNERS = 6


def reference_notifications(
    events: list[list[int]], catalogue: Rows, numbers: dict[str, int], sequences: dict[int, int]
) -> list[tuple[int, int, int, list[int]]]:
    """The reference: (event, number, sequence, rows) of each notification."""
    notifications = []
    for event_idx, rows in enumerate(events):
        by_number: dict[int, list[int]] = defaultdict(list)
        for row in sorted(rows):
            number = numbers.get(f"o{catalogue.columns.owner[row]}")
            if number is not None:
                by_number[number].append(row)
        for number in sorted(by_number):
            notifications.append((event_idx, number, sequences[number], by_number[number]))
            sequences[number] += 1
    return notifications


@given(
    owner_of_row=st.lists(st.integers(0, OWNERS - 1), min_size=1, max_size=12),
    publications=st.lists(
        st.tuples(st.lists(st.sets(st.integers(0, 11)), max_size=5), st.sets(st.integers(0, OWNERS - 1))),
        min_size=1,
        max_size=6,
    ),
)
def test_notifications_agree_with_the_reference(
    owner_of_row: list[int], publications: list[tuple[list[set[int]], set[int]]]
) -> None:
    catalogue: Any = Rows(owner_of_row)
    listeners = Listeners()
    listening: set[int] = set()
    sequences: dict[int, int] = defaultdict(int)
    for events, wanted in publications:
        for owner in sorted(listening - wanted):
            listeners.remove(b"c", f"o{owner}")
        numbers = {f"o{owner}": listeners.add(b"c", f"o{owner}").number for owner in sorted(wanted)}
        listening = wanted
        rows = [[row for row in event if row < len(owner_of_row)] for event in events]
        expected = reference_notifications(rows, catalogue, numbers, sequences)
        notifications = build_notifications(merged_of(rows), listeners, catalogue, OWNERS)
        if notifications is None:
            assert expected == []
            continue
        notified_rows = [
            notifications.rows[low:high].tolist()
            for low, high in itertools.pairwise(notifications.offsets.tolist())
        ]
        columns = (notifications.event, notifications.number, notifications.sequence)
        got = list(zip(*(column.tolist() for column in columns), notified_rows, strict=True))
        assert got == expected
        assert notifications.handles.tolist() == [10 * row for *_, rows in expected for row in rows]


@given(
    event=st.lists(st.sets(st.integers(0, 30), min_size=1, max_size=3), min_size=1, max_size=8),
    data=st.data(),
)
def test_record_has_the_columns_of_the_selected_entries(event: list[set[int]], data: st.DataObject) -> None:
    """The second of three events is selected; its entries are the rows in ``event``."""
    rows = [row for entry in [{99}, *event, {98}] for row in sorted(entry)]
    count = len(event) + 2
    notifications = NotificationBatch(
        np.array([0, *[1] * len(event), 2]),
        np.arange(count, dtype=np.int32),
        np.arange(count, dtype=np.uint64) + np.uint64(100),
        np.cumsum([0, 1, *map(len, event), 1]).astype(np.int64),
        np.array(rows, np.uint64) * np.uint64(10),
        np.array(rows, np.int32),
    )
    chosen = sorted(data.draw(st.sets(st.integers(1, len(event)), min_size=1)))
    catalogue: Any = Rows([])
    found = record_columns(notifications, np.array(chosen, np.int64), catalogue)
    ids = [f"s{row}".encode() for entry in chosen for row in sorted(event[entry - 1])]
    assert found.number.tolist() == chosen and found.sequence.tolist() == [100 + entry for entry in chosen]
    assert found.offsets.tolist() == np.cumsum([0, *[len(event[entry - 1]) for entry in chosen]]).tolist()
    assert found.handles.tolist() == [10 * row for entry in chosen for row in sorted(event[entry - 1])]
    assert found.ids == b"".join(ids) and np.diff(found.id_offsets).tolist() == [len(one) for one in ids]


def test_owner_number_is_not_reused_while_its_records_may_be_in_transit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(listeners_module, "NUMBERS_MIN", 3)
    listeners, given = Listeners(), []
    for _ in range(5):
        given.append(listeners.add(b"c", "o0").number)
        listeners.remove(b"c", "o0")
    assert given == [0, 1, 2, 0, 1]


def test_reused_owner_number_continues_its_sequence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listeners_module, "NUMBERS_MIN", 1)
    catalogue: Any = Rows([0, 1])
    listeners = Listeners()
    first = listeners.add(b"c", "o0").number
    assert build_notifications(merged_of([[0]]), listeners, catalogue, 2) is not None
    listeners.remove(b"c", "o0")
    assert listeners.add(b"c", "o1").number == first
    notifications = build_notifications(merged_of([[0, 1]]), listeners, catalogue, 2)
    assert (
        notifications is not None
        and notifications.sequence.tolist() == [1]
        and notifications.rows.tolist() == [1]
    )


def test_names_are_looked_up_once_per_catalogue_and_change_of_listeners() -> None:
    catalogue: Any = Rows([0, 1])
    listeners = Listeners()
    listeners.add(b"c", "o0")
    owners = np.array([0, 1, 0], np.int32)
    for _ in range(3):
        assert listeners.numbers(owners, catalogue, 2).tolist() == [0, NO_OWNER, 0]
    assert catalogue.asked == [0, 1]
    other: Any = Rows([1, 0])
    other.owner_name = lambda idx: f"o{1 - idx}"
    assert listeners.numbers(owners, other, 2).tolist() == [NO_OWNER, 0, NO_OWNER]


def test_dropped_notifications_are_counted_and_reported_with_the_next_push() -> None:
    room, pushes = [True], []

    def send(_identity: bytes, frames: list[Any]) -> bool:
        if room[0]:
            pushes.append(orjson.loads(frames[1]))
        return room[0]

    def notify(size_bytes: int = 4) -> None:
        event = b'"' + b"x" * size_bytes + b'"'
        dispatcher.notify(merged_of([[0], [0]]), catalogue, 1, "p", "b", lambda idxs: [event for _ in idxs])

    dispatcher = Dispatcher(send)
    catalogue: Any = Rows([0])
    assert dispatcher.listen(b"c", "o0") == {"owner": "o0", "number": 0, "sequence": 0, "records": None}
    notify()
    room[0] = False
    notify()
    room[0] = True
    notify(NOTIFIED_SIZE_BYTES_MAX // 2)
    notify()
    assert dispatcher.listen(b"d", "o0")["sequence"] == 8
    assert [(push["dropped"], [one["sequence"] for one in push["events"]]) for push in pushes] == [
        (0, [0, 1]),
        (4, [6, 7]),
    ]
    assert (dispatcher.sent, dispatcher.dropped) == (4, 4)
