"""A cluster checks its own answers: correct ones pass, wrong ones raise an alarm."""

from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster import Cluster
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.events.open_batch import OpenBatch
from pubsub_cluster.coordinator.tuning.self_check import MATCHES_MAX, SelfCheck
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.owner import list_segments, parse_name
from pubsub_cluster.tuner import self_check
from pubsub_cluster.tuner.messages import Check, SampleTaken
from pubsub_cluster.tuner.self_check import PAUSE_S, PAUSES_S_MAX, ROWS_PER_PAUSE, check_event
from tests.support.clusters import next_generation, wait_until
from tests.support.matching_cases import Case
from tests.support.strategies import cases

RANDOM = np.random.default_rng(1)


@pytest.mark.long
@given(case=cases(), wrong=st.integers(0, 7), row_count=st.integers(1, 40))
def test_exactly_the_planted_differences_are_found(case: Any, wrong: int, row_count: int) -> None:
    catalogue = Case(case.expressions, case.schema)
    total = len(case.expressions)
    for event in case.events:
        values = flatten_event(event, case.schema, DEFAULT_LIMITS)
        right = [row for row, tree in enumerate(case.expressions) if holds(tree, values, case.schema)]

        def check(rows: list[int], compared: int) -> tuple[int, list[Any]]:
            asked = Check(0, rows, total, 0, 1, 0, compared, "")
            return check_event(catalogue.reader, values, asked, RANDOM)  # noqa: B023

        compared, differences = check(right, row_count)
        assert 1 <= compared <= row_count and not differences
        row = wrong % total
        changed = [other for other in range(total) if (other in right) != (other == row)]
        # Rows are picked at random; this many cover them all.
        _, differences = check(changed, total)
        (found,) = differences
        assert (found.handle, found.expected) == (catalogue.reader.columns.handle[row], row in right)


@pytest.mark.long
@pytest.mark.parametrize("row_count", [1, ROWS_PER_PAUSE, 250, 10_000])
def test_check_yields_the_processor(row_count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rests: list[float] = []
    # Only in this module, since other threads may sleep meanwhile.
    monkeypatch.setattr(self_check, "time", SimpleNamespace(sleep=rests.append))
    catalogue = Case([{"attr": "a", "op": "=", "value": 1}])
    monkeypatch.setattr(self_check, "_picked", lambda *_: [0] * row_count)
    asked = Check(0, [0], 1, 0, 1, 0, row_count, "")
    values = flatten_event({"a": 1}, EMPTY_SCHEMA, DEFAULT_LIMITS)
    assert check_event(catalogue.reader, values, asked, RANDOM) == (row_count, [])
    assert len(rests) == row_count // ROWS_PER_PAUSE
    assert max(rests, default=0.0) <= PAUSE_S and sum(rests) <= 1.01 * PAUSES_S_MAX


@pytest.mark.cluster
def test_wrong_layout_raises_an_alarm() -> None:
    with Cluster(self_check_rows=50) as cluster, cluster.client() as client:
        client.subscribe_many([{"id": f"s{number}", "expr": f"a = {number}"} for number in range(8)])
        next_generation(client)

        def differences() -> int:
            client.publish([{"a": 1}, {"a": 6}] * 4)
            return int(client.status()["self_check"]["differences"])

        wait_until(lambda: not differences() and client.status()["self_check"]["events"] > 0, "a check")
        names = [name for name in list_segments(client.status()["cluster_id"])]
        (layout,) = [name for name in names if (parts := parse_name(name)) and parts.kind == "layout"]
        rows = FamilySegment.attach("layout", layout, writable=True).column("row_catalogue")
        rows[:] = rows[::-1].copy()
        wait_until(lambda: differences() > 0, "the alarm")
        (wrong, *_) = client.status()["self_check"]["wrong"]
        assert wrong["subscription"] in {"s1", "s6"} and wrong["event"]["a"] in ([1], [6])


def batch(event_count: int, match_count: int) -> Any:
    counts = CatalogueCounts(*[0] * len(CatalogueCounts._fields))
    result = np.array([match_count, 0, match_count]).tobytes() + bytes(4 * match_count)
    catalogue = SimpleNamespace(name="segment", columns=SimpleNamespace(handle=np.zeros(1, np.uint64)))
    return OpenBatch([], event_count, 0, 1, counts, 0, None, catalogue, result=result)


@pytest.mark.parametrize(
    ("row_count", "cpu_s", "interval_s"), [(250, 0.001, 1), (250, 0.08, 8), (10, 0.08, 8), (1_000, 0.08, 2)]
)
def test_checks_are_spaced_by_their_cost(row_count: int, cpu_s: float, interval_s: float) -> None:
    check = SelfCheck(row_count)
    assert check.pick(batch(1, 3), 100.0) is not None
    check.on_sample(SampleTaken(0, 1, 1, check_cpu_s=cpu_s))  # also if it ran out of time
    check.on_sample(SampleTaken(0, 1, 1))  # a sample without a check
    assert check.pick(batch(1, 3), 99.9 + interval_s) is None
    assert check.pick(batch(1, 3), 100.1 + interval_s) is not None


def test_empty_batch_and_oversized_result_are_not_checked() -> None:
    check = SelfCheck(row_count=10)
    assert check.pick(batch(0, 0), 10.0) is None
    assert check.pick(batch(1, MATCHES_MAX + 1), 10.0) is None
    picked = check.pick(batch(1, 3), 20.0)
    assert picked is not None and picked.rows == [0, 0, 0]
