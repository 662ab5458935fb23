"""Counters of subscriptions, owners and groups, against plain ones."""

from collections import Counter, defaultdict

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.coordinator.listeners import delivery_counters as module
from pubsub_cluster.coordinator.listeners.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.listeners.match_counters import MatchCounters

PLACES = 8


@given(
    first=st.sampled_from([1, 5, PLACES, 3 * PLACES + 1]),
    steps=st.lists(
        st.tuples(st.integers(0, 5), st.lists(st.integers(1, 2 * PLACES), max_size=6)), max_size=20
    ),
)
def test_matches_are_counted_for_the_newest_subscriptions(
    first: int, steps: list[tuple[int, list[int]]]
) -> None:
    end = [first]
    plain: Counter[int] = Counter()
    last: dict[int, int] = {}
    counters = MatchCounters(lambda: end[0], PLACES)
    for second, (made, back) in enumerate(steps, start=1):
        end[0] += made
        handles = [end[0] - one for one in back if end[0] > one]
        counters.add(np.array(handles, np.uint64), second)
        plain.update(handles)
        last.update(dict.fromkeys(handles, second))
        for gone in [one for one in plain if one < end[0] - PLACES]:
            del plain[gone], last[gone]
    asked = np.arange(0, end[0] + 2, dtype=np.uint64)
    asked = asked[asked < end[0]]
    counts, last_s = counters.of(asked)
    assert dict(enumerate(counts.tolist())) == {one: plain[one] for one in asked.tolist()}
    assert last_s.tolist() == [last.get(one, 0) for one in asked.tolist()]


@pytest.mark.parametrize("event_count", [1, 255, 256, 70_000])
def test_rows_that_every_event_matches_are_tallied(event_count):
    handles = np.random.default_rng(1).permutation(8_192).astype(np.uint64)
    rows = np.concatenate([np.arange(3, 8_000), np.tile([0, 1, 2], event_count)]).astype(np.int32)
    handles[:3], asked = (8_192, 8_193, 8_194), np.arange(8_195, dtype=np.uint64)
    tallied, plain = (MatchCounters(lambda: 8_195, 4_096) for _ in range(2))
    tallied.add_rows(rows, handles, event_count, 7)
    plain.add(handles[rows], 7)
    assert np.array_equal(tallied.of(asked), plain.of(asked))
    assert tallied.of(handles[:1])[0] == event_count


@pytest.mark.parametrize(("second", "stored"), [(-(1 << 43), 0), (1 << 43, (1 << 32) - 1)])
def test_times_of_an_injected_clock_are_clamped(second, stored):
    counters, handles = MatchCounters(lambda: 100), np.array([7], np.uint64)
    counters.add(handles, second)
    assert [one.tolist() for one in counters.of(handles)] == [[1], [stored]]


NUMBERS = st.sets(st.integers(0, 69), max_size=8)


@given(
    steps=st.lists(
        st.one_of(
            st.tuples(st.just("owner"), st.integers(0, 69), st.integers(0, 80)),
            st.tuples(st.just("unicast"), st.integers(0, 69), st.integers(0, 9)),
            st.tuples(st.just("group"), NUMBERS, NUMBERS),
        ),
        max_size=40,
    )
)
def test_deliveries_are_counted_by_owner_and_group(
    steps: list[tuple[str, int | set[int], int | set[int]]],
) -> None:
    counters = DeliveryCounters()
    owners: dict[int, str] = {}
    plain: dict[str, list[int]] = defaultdict(lambda: [0] * 5)
    group = [0] * 5
    for kind, one, other in steps:
        if kind == "owner" and isinstance(one, int):
            owner = f"o{other}"
            owners = {number: name for number, name in owners.items() if name != owner}
            owners[one] = owner
            counters.begin(one, owner)
        elif kind == "unicast" and isinstance(one, int) and isinstance(other, int) and one in owners:
            counters.pushed([one], [other], [100 * other])
            counters.dropped(one, 1)
            plain[owners[one]] = [
                a + b for a, b in zip(plain[owners[one]], [other, 1, 100 * other, 0, 0], strict=True)
            ]
        elif kind == "group" and isinstance(one, set) and isinstance(other, set):
            members, notified = sorted(one & owners.keys()), sorted(one & other & owners.keys())
            counters.group(3, np.array(members, np.int32), np.array(notified, np.int32), 50)
            for number in members:
                wasted = number not in notified
                added = [not wasted, 0, 0, 1, wasted]
                plain[owners[number]] = summed(plain[owners[number]], added)
            added = [1, len(notified), 50, len(members), len(members) - len(notified)]
            group = summed(group, added)
    for number in range(81):
        assert list(counters.of(f"o{number}")) == plain[f"o{number}"]
    most = counters.most(2)
    assert [plain[owner][0] for owner in most] == sorted((sent[0] for sent in plain.values()), reverse=True)[
        : len(most)
    ]
    names = ("records", "notifications", "bytes_sent", "receipts", "wasted_receipts")
    assert counters.groups() == ({3: dict(zip(names, group, strict=True))} if group[0] else {})
    counters.of_generation(1)
    assert counters.groups() == {}


def summed(one: list[int], other: list[int]) -> list[int]:
    return [a + b for a, b in zip(one, other, strict=True)]


def test_counters_of_former_listeners_are_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "OWNERS_KEPT_MAX", 2)
    counters = DeliveryCounters()
    for number in range(5):
        counters.begin(0, f"o{number}")
        counters.pushed([0], [number + 1], [10])
    assert [counters.of(f"o{number}").notifications for number in range(5)] == [0, 0, 3, 4, 5]
