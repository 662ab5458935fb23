"""The change queue: fairness between connections, group commits and refusals."""

from typing import Any

import pytest

from pubsub_cluster.base.errors import BusyError, DuplicateIdError, StoreError
from pubsub_cluster.coordinator.storage.change_log import Committed
from pubsub_cluster.coordinator.subscriptions import change_queue
from pubsub_cluster.coordinator.subscriptions.change_queue import (
    REQUESTS_PER_CONNECTION_MAX,
    SLICE_ITEMS_LEAST,
    SLICE_ITEMS_MOST,
    SLICE_S,
    ChangeQueue,
)
from pubsub_cluster.protocol.messages import Op
from tests.support.registries import EXPR, content, new_registry
from tests.support.stopped_store import StoppedStore


@pytest.mark.parametrize("kept", [True, False])
def test_refusal_waits_for_the_commit_of_the_change_that_caused_it(kept: bool) -> None:
    store, answers = StoppedStore(), {}
    queue = ChangeQueue(new_registry(), store, lambda key, fields: answers.update({key: fields["results"]}))
    for number in (1, 2):
        queue.submit(f"c{number}".encode(), (str(number),), Op.SUBSCRIBE, [{"id": "same", "expr": EXPR}])
        queue.work()
    assert answers == {}, "answered before the commit"
    store.reports = [Committed(1, None if kept else StoreError("the disk is full"))]
    assert queue.committed() is kept
    codes = [answers[(str(number),)][0].get("error", {}).get("code", "ok") for number in (1, 2)]
    assert codes == (["ok", "duplicate_id"] if kept else ["store_failed", "store_failed"])
    assert queue.idle


def test_connections_take_turns_and_are_bounded() -> None:
    store = StoppedStore()
    queue = ChangeQueue(new_registry(), store, lambda key, fields: None)
    items = [{"expr": EXPR}] * 300
    for number in range(REQUESTS_PER_CONNECTION_MAX):
        queue.submit(b"bulk", ("bulk", str(number)), Op.SUBSCRIBE, items)
    with pytest.raises(BusyError):
        queue.submit(b"bulk", ("bulk", "more"), Op.SUBSCRIBE, items)
    queue.submit(b"single", ("single",), Op.SUBSCRIBE, [{"expr": EXPR, "id": "mine"}])
    queue.work()
    queue.work()
    with pytest.raises(DuplicateIdError):
        queue._registry.stage_subscribe({"expr": EXPR, "id": "mine"})


def test_groups_committed_together_are_applied_in_order() -> None:
    together, one_by_one = queue_with_changes(), queue_with_changes()
    store: Any = together._store
    single: Any = one_by_one._store
    assert together.committed()
    for report in single.poll():
        single.reports = [report]
        one_by_one.committed()
    assert together.idle and one_by_one.idle and store.reports == []
    assert content(together._registry) == content(one_by_one._registry)
    assert together._registry.version == one_by_one._registry.version == 8
    assert [together._registry.ids.find(name) for name in "ab"] == [3, -1]


def test_committed_groups_are_applied_in_bounded_steps() -> None:
    """The groups have 2, 1, 1, 1, 2 and 1 changes; an oversized group is applied alone."""
    for most, versions in ((3, [3, 5, 8]), (1, [2, 3, 4, 5, 7, 8]), (9, [8])):
        queue = queue_with_changes()
        seen = []
        while not seen or queue.reported:
            assert queue.committed(most)
            seen.append(queue._registry.version)
        assert seen == versions
        assert queue.idle and not queue.committed(most)


def queue_with_changes() -> ChangeQueue:
    """Return a queue whose groups are all committed but not yet applied."""
    store = StoppedStore()
    queue = ChangeQueue(new_registry(), store, lambda key, fields: None)
    requests: list[tuple[Op, list[Any]]] = [
        (Op.SUBSCRIBE, [{"id": "a", "expr": EXPR}, {"id": "b", "expr": EXPR}]),
        (Op.UPDATE, [{"id": "b", "expr": {"attr": "x", "op": "=", "value": 2}}]),
        (Op.UNSUBSCRIBE, ["a"]),
        (Op.UNSUBSCRIBE, ["b"]),
        (Op.SUBSCRIBE, [{"id": "a", "expr": EXPR}, {"id": "c", "expr": EXPR}]),
        (Op.UNSUBSCRIBE, ["c"]),
    ]
    for number, (op, items) in enumerate(requests):
        queue.submit(b"one", (str(number),), op, items)
        queue.work()
    store.reports = [Committed(number + 1, None) for number in range(len(requests))]
    return queue


def test_slice_size_adapts_to_elapsed_time() -> None:
    queue = ChangeQueue(new_registry(), StoppedStore(), lambda key, fields: None)
    sizes = []
    for took_s in (0.0, 0.0, SLICE_S, 2 * SLICE_S, *[0.0] * 9, *[1.0] * 9):
        queue._fit_slices(Op.UNSUBSCRIBE, took_s)
        sizes.append(queue._slice_items[Op.UNSUBSCRIBE])
    assert sizes[:4] == [384, 576, 576, 288]
    assert (sizes[12], sizes[-1]) == (SLICE_ITEMS_MOST, SLICE_ITEMS_LEAST)
    assert queue._slice_items[Op.SUBSCRIBE] == SLICE_ITEMS_LEAST, (
        "the speed of removals does not apply to these"
    )


@pytest.mark.parametrize("kept", [True, False])
def test_uncommitted_changes_are_bounded(monkeypatch: pytest.MonkeyPatch, kept: bool) -> None:
    """The bound holds at any slice size."""
    monkeypatch.setattr(change_queue, "CHANGES_OUTSTANDING_MAX", 5)
    store = StoppedStore()
    queue = ChangeQueue(new_registry(), store, lambda key, fields: None)
    for number in range(9):
        queue.submit(b"one", (str(number),), Op.SUBSCRIBE, [{"expr": EXPR}, {"expr": EXPR}])
    for groups in (3, 6, 9):
        while queue.busy:
            queue.work()
        assert store.groups == groups
        error = None if kept else StoreError("the disk is full")
        store.reports = [Committed(group, error) for group in range(groups - 2, groups + 1)]
        assert queue.committed() is kept
    assert queue.idle and queue._change_count == 0
