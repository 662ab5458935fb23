"""Describing subscriptions: expressions as written, by id and page by page."""

import contextlib
import random
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import orjson
import pytest

from pubsub_cluster.base.errors import ProtocolError, StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import MARK, Scope
from pubsub_cluster.client.blocking import each, run
from pubsub_cluster.client.operations.calls import Calls
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.handlers import describe as describe_module
from pubsub_cluster.coordinator.handlers.describe import describe, list_page
from pubsub_cluster.coordinator.requests import DECLARATIONS
from pubsub_cluster.coordinator.storage import change_log
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE, ChangeLog
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.messages import DESCRIBED_AT_LEAST, DESCRIBED_IDS_MAX, Op
from pubsub_cluster.registry import handle_order
from pubsub_cluster.registry.handle_order import HandleOrder
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.row_versions import RowVersions
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.catalogue.copy import copy_live_rows
from pubsub_cluster.shm.catalogue.cutover import Copy
from pubsub_cluster.shm.catalogue.store import CatalogueStore
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change


def plain(value: Any) -> Any:
    """Return an answer as the client receives it."""
    return orjson.loads(orjson.dumps(value))


class Harness:
    """A registry whose changes are durable at once."""

    def __init__(self, folder: Path) -> None:
        self.registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
        self.store = ChangeLog(folder, "normal")

    def keep(self, *staged: Any) -> None:
        """Commit staged changes as one group."""
        self.store.commit([change for change, _ in staged])
        self.registry.apply(len(staged))

    def flush(self) -> None:
        """Wait until everything is on the disk; nothing can be changed afterwards."""
        self.store.start()
        self.store.close()

    def pages(self) -> list[list[tuple[str, Any]]]:
        """Return ids and expressions of all pages."""
        found, after = [], None
        while True:
            page = plain(list_page(self.registry, self.store, after))
            found.append([(item["id"], item["expr"]) for item in page["items"]])
            if (after := page["next"]) is None:
                return found


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[Harness]:
    made = Harness(tmp_path)
    yield made
    made.store.close()


def test_expression_is_returned_as_written(harness: Harness) -> None:
    stage = harness.registry
    tree = {"attr": "b", "op": "=", "value": 1}
    harness.keep(
        stage.stage_subscribe({"id": "a", "expr": "x  =  1"}),
        stage.stage_subscribe({"id": "b", "expr": tree}),
    )
    harness.keep(stage.stage_unsubscribe("b"), stage.stage_update({"id": "a", "expr": "y > 2"}))
    harness.keep(stage.stage_subscribe({"id": "b", "expr": tree}))
    harness.flush()
    described = plain(describe(harness.registry, harness.store, ["a", "none", "b"], True))
    assert [each.get("expr") for each in described] == ["y > 2", None, tree]
    assert described[1]["error"]["code"] == "unknown_id"
    again = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
    again.replay(harness.store.replay)
    assert plain(describe(again, harness.store, ["a"], True))[0]["expr"] == "y > 2"
    with pytest.raises(ProtocolError, match="too many ids"):
        describe(harness.registry, harness.store, ["a"] * (DESCRIBED_IDS_MAX + 1), True)


def test_pages_show_the_live_subscriptions_once(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    stage, source, live = harness.registry, random.Random(1), dict[str, str]()
    for number in range(200):
        if live and source.random() < 0.3:
            harness.keep(stage.stage_unsubscribe(name := source.choice(sorted(live))))
            del live[name]
        elif live and source.random() < 0.3:
            name = source.choice(sorted(live))
            harness.keep(stage.stage_update({"id": name, "expr": f"u = {number}"}))
            live[name] = f"u = {number}"
        else:
            harness.keep(stage.stage_subscribe({"id": f"n{number}", "expr": f"x = {number}"}))
            live[f"n{number}"] = f"x = {number}"
    harness.flush()
    for limits in (
        {},
        {"LISTED_MAX": 7},
        {"ROWS_PER_PAGE_MAX": 5},
        {"FOLLOWED_ROWS_MAX": 50},
        {"LISTED_SIZE_BYTES_MAX": 40},
    ):
        for name, value in limits.items():
            monkeypatch.setattr(handle_order if name == "FOLLOWED_ROWS_MAX" else describe_module, name, value)
        stage.by_handle = HandleOrder()
        pages = harness.pages()
        listed = [item for page in pages for item in page]
        assert len(listed) == len(live) and dict(listed) == live
        assert (len(pages) > 1) is bool(limits)
        monkeypatch.undo()
    for wrong in (-1, "x", True, 1 << 63):
        with pytest.raises(ProtocolError):
            DECLARATIONS["list"].read({"after": wrong})


class Written:
    """A change log that returns changes by version, except compacted ones."""

    def __init__(self) -> None:
        self.by_version: dict[int, Change] = {}

    def changes_at(self, versions: list[int]) -> list[Change]:
        return [self.by_version[version] for version in versions if version in self.by_version]


class ChangingCatalogue:
    """A catalogue that changes, is compacted and restarts between the pages of a listing."""

    def __init__(self, seed: int) -> None:
        self.source = random.Random(seed)
        self.written = Written()
        self.registry = self.empty()
        self.live: dict[str, tuple[int, int]] = {}  # id: handle, version
        self.history: dict[int, set[str]] = {}  # by handle: its expressions while a listing goes on
        for number in range(30):
            self.subscribe(f"first{number}")
        self.disturbed = 0

    @staticmethod
    def empty() -> Registry:
        return Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)

    def keep(self, change: Change) -> None:
        self.registry.apply(1)
        if change.expression is None:
            del self.live[change.subscription_id]
            return
        self.written.by_version[change.version] = change
        self.live[change.subscription_id] = change.handle, change.version
        self.history.setdefault(change.handle, set()).add(orjson.loads(change.expression))

    def subscribe(self, name: str) -> None:
        self.keep(self.registry.stage_subscribe({"id": name, "expr": f"x = {self.source.random()}"})[0])

    def move(self) -> None:
        old, store = self.registry.catalogue, CatalogueStore.private(1_000)
        made = copy_live_rows(old.columns, old.counts(), self.registry.version, store)
        self.registry.finish_move(self.registry.begin_move(Copy(store, *made, self.registry.version)))

    def compact(self) -> None:
        kept = {version for _, version in self.live.values()}
        self.written.by_version = {v: one for v, one in self.written.by_version.items() if v in kept}

    def restart(self) -> None:
        before, self.registry = self.registry, self.empty()
        changes = [
            Change(
                version,
                SUBSCRIBE,
                handle,
                name,
                "default",
                self.written.by_version[version].expression,
                None,
                None,
            )
            for name, (handle, version) in sorted(self.live.items(), key=lambda each: each[1][1])
        ]
        self.registry.replay(lambda: iter(changes))
        self.registry.start_at(before.version, before.next_handle)

    def mutate(self) -> None:
        """Make a change, which sometimes renumbers the rows."""
        for _ in range(self.source.randrange(4)):
            name = self.source.choice(sorted(self.live))
            match self.source.randrange(3):
                case 0:
                    text = f"y = {self.source.random()}"
                    self.keep(self.registry.stage_update({"id": name, "expr": text})[0])
                case 1:
                    self.keep(self.registry.stage_unsubscribe(name)[0])
                    self.subscribe(f"later{self.registry.version}")
                case _:
                    self.subscribe(f"new{self.registry.version}")
        if self.source.random() < 0.1:
            self.disturbed += 1
            self.source.choice((self.move, self.compact, self.restart))()

    async def ask(self, op: Op, cursor: dict[str, Any]) -> Any:
        """Answer a client's request for a page."""
        assert op is Op.LIST
        self.mutate()
        store: Any = self.written
        page = list_page(self.registry, store, cursor.get("after"))
        self.mutate()
        return SimpleNamespace(header=plain(page))


@pytest.mark.long
def test_listing_has_each_surviving_subscription_once(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("LISTED_MAX", 5), ("ROWS_PER_PAGE_MAX", 12)):
        monkeypatch.setattr(describe_module, name, value)
    monkeypatch.setattr(handle_order, "FOLLOWED_ROWS_MAX", 60)
    disturbed = 0
    for seed in range(60):
        catalogue = ChangingCatalogue(seed)
        before = {handle for handle, _ in catalogue.live.values()}
        catalogue.history = {
            handle: {orjson.loads(catalogue.written.by_version[version].expression or b"")}
            for handle, version in catalogue.live.values()
        }
        session: Any = catalogue
        listed = list(each(Calls(session, None).subscriptions()))
        handles = [one.handle for one in listed]
        assert len(set(handles)) == len(handles)
        assert before & {handle for handle, _ in catalogue.live.values()} <= set(handles)
        for one in listed:
            assert one.expression in catalogue.history[one.handle]
        disturbed += catalogue.disturbed
    assert disturbed > 60


def test_subscriptions_that_were_made_together_are_read_at_once(harness: Harness) -> None:
    harness.keep(*(harness.registry.stage_subscribe({"id": f"s{i}", "expr": f"x = {i}"}) for i in range(20)))
    harness.flush()
    with mock.patch.object(change_log, "decode_changes", wraps=change_log.decode_changes) as decoded:
        described = plain(describe(harness.registry, harness.store, [f"s{i}" for i in range(20)], True))
    assert [one["expr"] for one in described] == [f"x = {i}" for i in range(20)]
    assert decoded.call_count == 1


def test_the_log_gives_the_descriptions_that_the_registry_has(harness: Harness) -> None:
    extras: list[dict[str, Any]] = [
        {}, {"owner": "ann", "metadata": {"a": [1]}}, {"metadata": {}, "enabled": False},
        {"clear_when": "x = 0"}, {"valid_from": 0, "valid_until": 1 << 52}, {"valid_until": (1 << 63) - 1},
    ]  # fmt: skip
    names = [f"s{i}" for i in range(60)]
    for name, extra in zip(names, extras * 10, strict=True):
        harness.keep(harness.registry.stage_subscribe({"id": name, "expr": "x = 1", **extra}))
    harness.keep(harness.registry.stage_update({"id": "s1", "expr": "x = 2", "metadata": {"b": 2}}))
    harness.flush()
    registry, store, ids = harness.registry, harness.store, [*names, "none", "", 7, f"{MARK}t"]
    for who in LOCAL_OWNER, Principal(scope=Scope(owner="ann")), Principal(scope=Scope("other")):
        full = plain(describe(registry, store, ids, True, who))
        listed = plain(list_page(registry, store, None, who.scope, is_described=True))["items"]
        assert listed == [one for one in full if one["ok"]]
        short = [{key: one[key] for key in one if key not in ("expr", "clear_when")} for one in full]
        assert short == plain(describe(registry, store, ids, False, who))


@pytest.mark.parametrize("limits", [{}, {"LISTED_SIZE_BYTES_MAX": 1_200}, {"GROUP_CHANGES": 2}])
def test_the_client_asks_again_for_what_a_reply_left_out(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, limits: dict[str, int]
) -> None:
    names, counts = [f"s{i}" for i in range(300)], []
    harness.keep(*(harness.registry.stage_subscribe({"id": one, "expr": f"{one} = 1"}) for one in names))
    harness.flush()
    for name, value in limits.items():
        monkeypatch.setattr(describe_module, name, value)

    async def ask(op: Op, fields: dict[str, Any]) -> Any:
        results = plain(describe(harness.registry, harness.store, fields["ids"], fields["expressions"]))
        counts.append(len(results))
        return SimpleNamespace(header={"results": results})

    session: Any = SimpleNamespace(ask=ask)
    found: Any = run(Calls(session, None).describe_many(names, expressions=True))
    assert [one["expr"] for one in found] == [f"{one} = 1" for one in names]
    assert len(counts) == (3 if limits else 1) and counts[0] > DESCRIBED_AT_LEAST


def test_a_damaged_record_hides_no_others(harness: Harness, tmp_path: Path) -> None:
    for name in "abc":
        harness.keep(harness.registry.stage_subscribe({"id": name, "expr": f"x = '{name}'"}))
    harness.flush()
    with contextlib.closing(sqlite3.connect(tmp_path / STORE_FILE)) as connection, connection:
        connection.execute("UPDATE changes SET body = x'00' WHERE first_version = 2")
    described = plain(describe(harness.registry, harness.store, ["a", "b", "none", "c"], True))
    assert [one.get("expr") for one in described] == ["x = 'a'", None, None, "x = 'c'"]
    assert [described[at]["error"]["code"] for at in (1, 2)] == [StoreError.code, "unknown_id"]


def test_missing_change_log_is_reported(harness: Harness, tmp_path: Path) -> None:
    harness.keep(harness.registry.stage_subscribe({"id": "a", "expr": "x = 1"}))
    harness.flush()
    (tmp_path / STORE_FILE).unlink()
    assert describe(harness.registry, harness.store, ["a"], True)[0]["error"]["code"] == StoreError.code
    assert not (tmp_path / STORE_FILE).exists()


def test_row_versions_are_stored_compactly() -> None:
    versions, wanted, source, version = RowVersions(), [], random.Random(2), 0
    for row in range(1_000):
        version += 1 if source.random() < 0.9 else 5
        versions.add(row, version)
        wanted.append(version)
    assert [versions.version_of(row) for row in range(1_000)] == wanted
    assert len(versions._distance) < 200
    together = RowVersions()
    for first in range(0, 1_000, 8):
        together.add_many(first, wanted[first : first + 8])
    assert together._distance == versions._distance and together._first_row == versions._first_row
