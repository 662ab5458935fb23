"""Requests resent after a restart: stored changes are answered, the rest are applied."""

import contextlib
import sqlite3
from pathlib import Path
from typing import Any

import orjson
import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.storage import request_origins
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.storage.request_origins import RecoveredRequests
from pubsub_cluster.coordinator.subscriptions import change_queue
from pubsub_cluster.coordinator.subscriptions.change_queue import ChangeQueue
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueWriter

NOT = {"not": {"attr": "b", "op": "=", "value": 1}}
REQUESTS: list[tuple[str, Op, list[Any]]] = [
    ("made", Op.SUBSCRIBE, [{"expr": f"x = {n}"} for n in range(5)]),
    ("bad", Op.SUBSCRIBE, [{"expr": "x = ="}, {"id": "a", "expr": "x = 1 OR y = 2"}, {"expr": 7}]),
    (
        "more",
        Op.SUBSCRIBE,
        [{"id": "b", "expr": NOT}, {"id": "c", "expr": "x = 9"}, {"id": "a", "expr": "x"}],
    ),
    (
        "new",
        Op.UPDATE,
        [{"id": "a", "expr": "y = 3"}, {"id": "none", "expr": "y = 3"}, {"id": "c", "expr": "z = 1"}],
    ),
    ("gone", Op.UNSUBSCRIBE, ["b", "nobody", "c"]),
    ("b again", Op.SUBSCRIBE, [{"id": "b", "expr": "w = 4"}]),
]


class Incarnation:
    """One incarnation of a registry with its change log and change queue."""

    def __init__(self, folder: Path) -> None:
        self.store = ChangeLog(folder, "normal")
        self.registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
        self.registry.replay(self.store.replay)
        self.answers: dict[str, list[dict[str, Any]]] = {}
        recalled = RecoveredRequests(self.store, self.registry.answer_of)
        self.queue = ChangeQueue(self.registry, self.store, self.answer, None, recalled)

    def answer(self, key: tuple[str, ...], fields: dict[str, Any]) -> None:
        self.answers[key[-1]] = orjson.loads(orjson.dumps(fields["results"]))

    def run(self, requests: list[tuple[str, Op, list[Any]]] = REQUESTS) -> Incarnation:
        """Run all requests in order, then close."""
        for name, op, items in requests:
            self.queue.submit(b"c", ("change", op, name), op, items)
        while self.queue.busy:
            self.queue.work()
        self.store.start()
        self.store.close()
        self.queue.committed()
        return self

    def live(self) -> list[dict[str, Any]]:
        names = ["a", "b", "c", *(f"s{n}" for n in range(1, 30))]
        found = []
        for name in names:
            with contextlib.suppress(Exception):
                _, row, live = self.registry.live(name)
                found.append(
                    {"id": name, "row": self.registry.row_versions.version_of(row), **live._asdict()}
                )
        return found


@pytest.fixture(autouse=True)
def small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_queue, "SLICE_ITEMS_LEAST", 2)
    monkeypatch.setattr(change_queue, "SLICE_ITEMS_MOST", 2)


def cut(folder: Path, version: int) -> None:
    """Truncate the log after the change of this version."""
    with contextlib.closing(sqlite3.connect(folder / "catalogue.sqlite")) as connection, connection:
        connection.execute("DELETE FROM changes WHERE first_version > ?", (version,))
    (folder / "marks").unlink()


@pytest.mark.long
def test_request_is_applied_once_across_a_restart(tmp_path: Path) -> None:
    (tmp_path / "whole").mkdir()
    whole = Incarnation(tmp_path / "whole").run()
    assert whole.registry.version == 13 and len(whole.answers) == len(REQUESTS)
    for version in range(14):
        folder = tmp_path / f"cut{version}"
        folder.mkdir()
        Incarnation(folder).run()
        cut(folder, version)
        again = Incarnation(folder)
        durable = again.registry.version
        again.run()
        assert again.answers == whole.answers, version
        assert again.live() == whole.live()
        assert again.registry.version == whole.registry.version
        assert (durable == 13) is (version == 13)


@pytest.mark.parametrize("name", ["RECALLED_GROUPS_MAX", "RECALLED_SIZE_BYTES_MAX", "REQUEST_SIZE_BYTES_MAX"])
def test_remembered_requests_are_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setattr(request_origins, name, 1)
    Incarnation(tmp_path).run()
    again = Incarnation(tmp_path).run()
    assert (again.answers["b again"][0]["handle"] == 9) is (name != "REQUEST_SIZE_BYTES_MAX")
    assert again.answers["made"][0]["handle"] > 9, "applied twice"


def test_retry_after_a_refused_slice_is_recognised_with_another_slice_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests = [("mixed", Op.SUBSCRIBE, [{"expr": "x ="}] * 2 + [{"expr": f"x = {n}"} for n in range(3)])]
    first = Incarnation(tmp_path).run(requests)
    monkeypatch.setattr(change_queue, "SLICE_ITEMS_LEAST", 3)
    monkeypatch.setattr(change_queue, "SLICE_ITEMS_MOST", 3)
    again = Incarnation(tmp_path).run(requests)
    assert again.answers == first.answers
    assert again.registry.version == first.registry.version == 3


def test_unreadable_change_is_not_applied_again(tmp_path: Path) -> None:
    Incarnation(tmp_path).run()
    again = Incarnation(tmp_path)
    with contextlib.closing(sqlite3.connect(tmp_path / "catalogue.sqlite")) as connection, connection:
        damage = "UPDATE changes SET body = x'90' WHERE request = 'subscribe made' AND first_item = 2"
        connection.execute(damage)
    again.run()
    assert [result["ok"] for result in again.answers["made"]] == [True, True, False, False, False]
    assert again.answers["made"][4]["error"]["code"] == "store_failed"
    assert again.registry.version == 13
