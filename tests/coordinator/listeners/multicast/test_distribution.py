"""The distribution method against its definition, event by event (RIABOV section 4; RIABOV-12)."""

from collections import Counter, defaultdict

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.papers.delivery import account
from pubsub_cluster.coordinator.listeners.multicast.distribution import (
    Members,
    decide,
    least_interested,
)
from pubsub_cluster.coordinator.listeners.multicast.membership import EVERYBODY, UNICAST
from pubsub_cluster.coordinator.listeners.notifications import NotificationBatch

NUMBERS = 7


def notifications_of(interested: dict[int, set[int]]) -> NotificationBatch:
    """Return notifications with event and owner numbers but no matches."""
    pairs = [(event, number) for event in sorted(interested) for number in sorted(interested[event])]
    event, number = np.array(pairs, np.int64).reshape(-1, 2).T
    none = np.zeros(0, np.int64)
    return NotificationBatch(
        event,
        number.astype(np.int32),
        np.zeros(len(event), np.uint64),
        np.zeros(len(event) + 1, np.int64),
        none.astype(np.uint64),
        none.astype(np.int32),
    )


def members_of(members: dict[int, set[int]]) -> Members:
    return Members({group: np.array(sorted(numbers), np.int32) for group, numbers in members.items()})


def reference_method(interested: set[int], members: dict[int, set[int]], group: int, threshold: float) -> int:
    """The method for one event, step by step as the paper states it."""
    everybody = members[EVERYBODY]
    if (
        everybody
        and interested & everybody == everybody
        and multicast_pays(len(everybody), len(everybody), threshold)
    ):
        return EVERYBODY
    if group not in members or group == EVERYBODY:
        return UNICAST
    interested_count = len(interested & members[group])
    return group if multicast_pays(interested_count, len(members[group]), threshold) else UNICAST


def multicast_pays(interested_count: int, size: int, threshold: float) -> bool:
    return interested_count > 0 and interested_count >= threshold * size


numbers = st.sets(st.integers(0, NUMBERS - 1), max_size=NUMBERS)


@given(
    events=st.dictionaries(
        st.integers(0, 9), st.tuples(numbers.filter(bool), st.integers(-1, 4)), min_size=1
    ),
    groups=st.lists(numbers, min_size=1, max_size=4),
    threshold=st.sampled_from((0.0, 0.25, 0.5, 0.75, 1.0)),
)
def test_delivery_method_follows_the_papers_definition(
    events: dict[int, tuple[set[int], int]], groups: list[set[int]], threshold: float
) -> None:
    members = dict(enumerate(groups))
    interested = {event: interested_count for event, (interested_count, _) in events.items()}
    notifications, looked_up = notifications_of(interested), members_of(members)
    group = np.array([events[event][1] for event in sorted(events)], np.int32)
    way = decide(notifications, looked_up, group, threshold)
    assert way.dtype == np.int32
    expected = {
        event: reference_method(interested_count, members, number, threshold)
        for event, (interested_count, number) in sorted(events.items())
    }
    assert dict(zip(notifications.events.tolist(), way.tolist(), strict=True)) == expected

    least = least_interested(looked_up, threshold)
    assert all(len(interested[event]) >= least for event, chosen in expected.items() if chosen != UNICAST)

    records: Counter[int] = Counter()
    wasted: dict[int, int] = defaultdict(int)
    unicasts = 0
    for event, chosen in expected.items():
        going = set() if chosen == UNICAST else members[chosen]
        unicasts += len(interested[event] - going)
        if chosen != UNICAST:
            records[chosen] += 1
            wasted[chosen] += len(going - interested[event])
    found = account(notifications, looked_up, way)
    assert found.records.tolist() == [records[group] for group in members]
    assert found.receipts.tolist() == [records[group] * len(members[group]) for group in members]
    assert found.wasted.tolist() == [wasted[group] for group in members]
    assert found.unicasts == unicasts


def test_threshold_extremes_give_pure_multicast_and_pure_unicast() -> None:
    """RIABOV-12."""
    notifications = notifications_of({0: {1}, 1: {1, 2, 3}, 2: {9}})
    members = members_of({0: {1, 2, 3, 4}, 1: {1, 2, 3, 4}})
    group = np.array([1, 1, 1], np.int32)
    assert decide(notifications, members, group, 0.0).tolist() == [1, 1, UNICAST], "9 is no member"
    assert decide(notifications, members, group, 1.0).tolist() == [UNICAST] * 3


def test_events_go_by_unicast_if_no_member_has_joined() -> None:
    notifications = notifications_of({3: {0, 1}})
    assert decide(notifications, Members({}), np.array([1], np.int32), 0.0).tolist() == [UNICAST]
    assert account(notifications, Members({}), np.array([UNICAST], np.int32)).unicasts == 2
