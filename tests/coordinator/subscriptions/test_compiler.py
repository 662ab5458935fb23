"""The compiler process works ahead of a bulk load, whose results do not depend on it."""

from collections import deque

import msgspec
import pytest

from pubsub_cluster import attr, search
from pubsub_cluster.coordinator.storage.change_log import Committed
from pubsub_cluster.coordinator.subscriptions import change_queue, compiler, compiler_process
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Op
from tests.support.registries import content, new_registry
from tests.support.stopped_store import StoppedStore

REQUESTS, ITEMS = 4, 60


class Process:
    """The backend, with a process that runs between two turns of the loop."""

    def __init__(self, fate):
        self.fate, self.jobs, self.starts, self.is_running = fate, deque(), 0, False

    def attach(self, _, handler):
        self.handler = handler

    def pid(self, _):
        return 1 if self.is_running else None

    def spawn(self, *_):
        self.is_running, self.starts = True, self.starts + 1
        self.jobs.append(None)

    def send(self, _, body):
        self.jobs.append(body)

    def run(self):
        while self.jobs and self.fate != "never starts":
            if (job := self.jobs.popleft()) is None:
                self.handler.heard(compiler_process.READY)
            elif self.fate == "dies":
                self.jobs.clear()
                self.is_running = False
                self.handler.died()
            elif self.fate != "freezes":
                self.handler.heard(compiler_process.answer(job))


def item(number):
    unusual = {3: "a =", 5: f"NOT a = {number}", 7: "a = 1", 9: {"dialect": "search", "filter": 5}}
    rule = unusual.get(number % 20) or (search(f"w{number}", ["t", "u"]) & (attr("a") * 2 < number)).written
    return ChangeItem(msgspec.Raw(msgspec.json.encode(rule)), str(number % 230), f"o{number}")


def load(process, later_schema=None):
    """Return the replies and the catalogue, and how many expressions the loop has compiled."""
    registry, store, replies, compiled = new_registry(), StoppedStore(), [], []
    reader = registry.staging.expressions
    reader.form_of = lambda data, usual=reader.form_of: compiled.append(data) or usual(data)
    queue = change_queue.ChangeQueue(registry, store, lambda _, fields: replies.append(fields["results"]))
    queue.compile_with(compiler.Compiler(process))
    for first in range(0, REQUESTS * ITEMS, ITEMS):
        queue.submit(b"bulk", (str(first),), Op.SUBSCRIBE, list(map(item, range(first, first + ITEMS))))
    while queue.busy:
        if later_schema and store.groups == 4:
            registry.staging.take_schema(later_schema)
        queue.work()
        process.run()
    store.reports = [Committed(group + 1, None) for group in range(store.groups)]
    queue.committed()
    assert len(replies) == REQUESTS
    return (replies, content(registry)), len(compiled)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(compiler, "CHUNK_ITEMS", 4)
    monkeypatch.setattr(compiler, "AHEAD_FROM_ITEMS", 1)
    monkeypatch.setattr(change_queue, "SLICE_ITEMS_LEAST", 10)
    monkeypatch.setattr(change_queue, "SLICE_ITEMS_MOST", 10)
    monkeypatch.setattr(change_queue, "PASS_S_MAX", 1e9)


@pytest.mark.parametrize("fate", ["works", "freezes", "dies"])
def test_rows_errors_and_warnings_are_those_of_the_loop_alone(fate):
    alone, all_compiled = load(starting := Process("never starts"))
    helped, compiled = load(Process(fate))
    assert helped == alone and starting.starts == 1
    assert compiled < 0.6 * all_compiled if fate == "works" else compiled == all_compiled


def test_forms_for_an_earlier_schema_are_not_used():
    schema = Schema([Attribute("a", DomainKind.STRING)])
    assert load(Process("works"), schema)[0] == load(Process("never starts"), schema)[0]


def test_waiting_forms_are_bounded(monkeypatch):
    unbounded = load(Process("works"))[1]
    monkeypatch.setattr(compiler, "AHEAD_SIZE_BYTES_MAX", 1)
    assert load(Process("works"))[1] > 1.5 * unbounded


@pytest.mark.parametrize(
    ("connections", "has_publishers", "passes"), [(1, False, 4), (2, False, 1), (1, True, 1)]
)
def test_slices_are_longer_only_if_nobody_waits(connections, has_publishers, passes):
    registry = new_registry()
    queue = change_queue.ChangeQueue(registry, StoppedStore(), lambda *_: None)
    queue.compile_with(compiler.Compiler(Process("never starts")))
    queue.has_publishers = lambda _: has_publishers
    for number in range(connections):
        queue.submit(bytes([number]), (str(number),), Op.SUBSCRIBE, [item(number)])
    queue.work()
    assert registry.staging.pace.pass_s == passes * change_queue.PASS_S_MAX
