"""The limits on retained events, and the ordering of batches and queries in the coordinator."""

from pathlib import Path
from typing import Any

import msgspec
import orjson
import pytest

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.events import retained as retained_module
from pubsub_cluster.coordinator.events.batch_headers import BatchShape
from pubsub_cluster.coordinator.events.publish_queue import Publication
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.protocol.messages import Answer
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change
from pubsub_cluster.workers.retained import messages as wire
from pubsub_cluster.workers.retained import store as store_module
from pubsub_cluster.workers.retained.process import PendingQuery, QueryRunner
from pubsub_cluster.workers.retained.store import Batch, RetainedEvents, matches_as_json

EVERY = NormalForm((), ((),))
HAS_X = NormalForm((Predicate(PredicateKind.EXISTS, "x"),), ((0,),))


class Store:
    """Retained events whose only attribute is their number."""

    def __init__(self, events_max: int = 1_000, size_bytes_max: int = 1 << 20, age_us: int = 1_000) -> None:
        self.events = RetainedEvents(EMPTY_SCHEMA, DEFAULT_LIMITS, events_max, size_bytes_max, age_us)

    def add(self, numbers: list[Any], at: int, until: int, version: int = 0) -> None:
        payload = payload_from_dicts([{"n": number} for number in numbers])
        buffers = [bytes(buffer) for buffer in payload.buffers]
        self.events.add(Batch("p", f"b{at}", version, at, until, payload.header, buffers), at)

    def search(self, now: int, form: NormalForm = EVERY, version: int = 1, most: int = 1_000) -> list[Any]:
        count, search = self.events.matching(form, version, now, most)
        numbers = [msgspec.json.decode(text)["event"]["n"] for text in matches_as_json(search)]
        assert len(numbers) == min(count, most)
        return numbers


@pytest.mark.parametrize("waiting", [1, 4_096])
def test_oldest_events_are_dropped_and_counted(monkeypatch: pytest.MonkeyPatch, waiting: int) -> None:
    monkeypatch.setattr(store_module, "WAITING_EVENTS_MAX", waiting)
    store = Store(events_max=5, age_us=60)
    for first in range(0, 10, 2):
        store.add([first, first + 1], at=first, until=100)
    assert store.search(50) == [6, 7, 8, 9]
    assert store.search(50, most=3) == [7, 8, 9]
    assert store.events.counts == wire.Counts(4, store.events.counts.size_bytes, 10, 0, 6)
    store.add([10, b"bytes", 11], at=20, until=30)  # a refused event is not retained
    assert store.search(29) == [8, 9, 10, 11] and store.search(30) == [8, 9]
    store.events.tick(30)
    assert (store.events.counts.events, store.events.counts.expired) == (2, 2)
    store.events.tick(68)  # the age of the remaining event
    assert store.search(60) == [] and store.events.counts.dropped == 10


def test_memory_is_bounded_and_released() -> None:
    store = Store(size_bytes_max=20_000)
    for at in range(200):
        store.add(["text" * 50], at, until=10_000 + at)
        assert store.events.counts.size_bytes <= 20_000
    held = store.events.counts.events
    assert 0 < held < 50 and len(store.search(199)) == held
    store.events.tick(5_000)
    assert store.events.counts.size_bytes == 0 and not store.events._tenants


@pytest.mark.parametrize("waiting", [1, 4_096])
def test_merging_and_pruning_parts_keeps_results_correct(
    monkeypatch: pytest.MonkeyPatch, waiting: int
) -> None:
    monkeypatch.setattr(store_module, "WAITING_EVENTS_MAX", waiting)
    monkeypatch.setattr(store_module, "PART_EVENTS_MAX", 16)
    store, expected = Store(age_us=10**6), {}
    for at in range(100):
        until = at + (7 * at) % 60 + 1
        store.add([at], at, until, version=at)
        expected[at] = until
        if at % 10 == 9:
            store.events.tick(at)
        for version in (at + 1, at // 2):
            valid = [n for n, end in expected.items() if end > at and n < version]
            assert store.search(at, version=version) == valid
    assert len(store.events._tenants["default"].parts) < 12
    assert store.search(99, HAS_X) == []


# -- the coordinator's side ---------------------------------------------------------------------------------


class FakeBackend:
    """Keeps what was sent."""

    def __init__(self) -> None:
        self.sent: list[Any] = []
        self.spawned = 0

    def attach(self, child: int, service: RetainedService) -> None:
        self.service = service

    def spawn(self, child: int, at_s: float) -> None:
        self.spawned += 1

    def send(self, child: int, body: bytes) -> None:
        self.sent.append(wire.decode_to_retainer(body))

    def pid(self, child: int) -> int | None:
        return None

    def reply(self, message: wire.FromRetainer) -> None:
        self.service.heard(wire.encode(message))


def new_service() -> tuple[RetainedService, FakeBackend]:
    backend = FakeBackend()
    return RetainedService(ClusterConfig(Path("unused")), backend, lambda: 50), backend  # type: ignore[arg-type]


def publication(valid_until: int | None = 100) -> Publication:
    payload = payload_from_dicts([{"n": 1}])
    form = BatchShape(payload.header)
    key = ("batch", "p", "b")
    return Publication(key, Answer.NONE, False, None, form, payload.buffers, 32, valid_until=valid_until)


def ask(service: RetainedService, answered: list[str], name: str = "s", version: int = 7) -> dict[str, Any]:
    result: dict[str, Any] = {"ok": True}
    change = Change(version, SUBSCRIBE, 1, name, "o", b'"x = 1"', None, None)
    service.ask([(0, change)], [result], 10, lambda: answered.append(name))
    return result


def test_subscription_waits_only_for_earlier_batches() -> None:
    service, backend = new_service()
    answered: list[str] = []
    assert "retained" not in ask(service, answered, "early") and answered == ["early"]
    service.admit()
    backend.reply(wire.RetainerHello(1))
    service.placed(1, [publication(), publication(None)])
    service.placed(2, [publication(None)])  # nothing of it is retained
    service.placed(3, [publication()])
    result = ask(service, answered, "late")
    service.placed(4, [publication()])
    service.done(1, (3, 20), [publication(), publication(None), publication(valid_until=50)])
    assert [type(one) for one in backend.sent] == [wire.RetainerSetup, wire.Retain] and not service.idle
    service.closed(3)
    *_, retain, asked = backend.sent
    assert (retain.version, retain.accepted_us, retain.valid_until) == (3, 20, 100)
    assert (asked.now_us, asked.told_max, asked.items[0].version) == (50, 10, 7)
    backend.reply(wire.Retained(wire.Counts(1, 10, 1)))
    backend.reply(wire.Found(asked.number, [b'{"count":1}']))
    assert orjson.loads(orjson.dumps(result))["retained"] == {"count": 1}
    assert answered == ["early", "late"] and service.idle and service.status()["untaken_batches"] == 0


def test_batches_reach_the_retainer_in_order_of_acceptance() -> None:
    service, backend = new_service()
    answered: list[str] = []
    service.admit()
    backend.reply(wire.RetainerHello(1))
    for batch_no in range(1, 5):
        service.placed(batch_no, [publication()])
    ask(service, answered)
    for batch_no in (3, 2):  # a small one overtakes a large one
        service.done(batch_no, (1, batch_no), [publication()])
    assert service.status()["untaken_batches"] == 2, "they count as soon as they are held"
    service.died()  # a death meanwhile does not lose unsent batches
    assert answered and service.status() | {"lost": 0, "untaken_batches": 2} == service.status()
    backend.reply(wire.RetainerHello(2))
    service.done(1, (1, 1), [publication()])
    service.closed(4)
    retained = [one.accepted_us for one in backend.sent if isinstance(one, wire.Retain)]
    assert retained == [1, 2, 3]


def test_retainer_death_answers_all_waiters_and_is_counted() -> None:
    service, backend = new_service()
    answered: list[str] = []
    service.admit()
    service.placed(1, [publication()])
    behind = ask(service, answered, "behind")
    backend.reply(wire.RetainerHello(1))
    service.placed(2, [publication()])
    service.done(2, (1, 1), [publication()])
    service.closed(1)
    sent = ask(service, answered, "sent")
    backend.reply(wire.Retained(wire.Counts(5, 10, 6, 1, 0)))
    service.placed(3, [publication()])
    waiting = ask(service, answered, "waiting")
    assert service.watched(1e12).is_overdue
    service.died()
    assert sorted(answered) == ["behind", "sent", "waiting"] and service.idle
    for result in (behind, sent, waiting):
        assert result["retained"]["error"]["code"] == "cluster_error"
    assert service.status() | {"lost": 5, "restarts": 1, "retained": 6, "expired": 1} == service.status()
    assert backend.spawned == 2
    service.done(3, (1, 1), [publication()])  # the next retainer receives it
    backend.reply(wire.RetainerHello(2))
    assert isinstance(backend.sent[-1], wire.Retain)


def test_too_fast_a_publisher_gets_a_busy_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_module, "UNTAKEN_SIZE_BYTES_MAX", 64)
    monkeypatch.setattr(retained_module, "QUESTIONS_MAX", 2)
    service, backend = new_service()
    for batch_no in range(2):
        service.admit()
        service.placed(batch_no, [publication()])
        service.done(batch_no, (1, 1), [publication()])
    with pytest.raises(BusyError):
        service.admit()
    backend.reply(wire.RetainerHello(1))
    backend.reply(wire.Retained(wire.Counts()))
    service.admit()
    answered: list[str] = []
    results = [ask(service, answered, str(number)) for number in range(3)]
    assert answered == ["2"] and "error" in results[2]["retained"]


def test_query_runs_in_slices_and_respects_its_deadline() -> None:
    store = Store()
    store.add([1, 2], 0, 100)
    answering = QueryRunner(EMPTY_SCHEMA, DEFAULT_LIMITS, store.events)
    items = [wire.Wanted(1, b'"n = 1"'), wire.Wanted(1, b'{"attr": "n", "op": ">", "value": 5}')]
    question = PendingQuery(wire.Ask(0, 50, 10, [*items, wire.Wanted(1, b'"n >"')]), until_s=1e12)
    for done in range(3):
        assert len(question.answers) == done and not question.is_done
        answering.work(question, until_s=0.0)
    found, none, defect = question.answers
    search = orjson.loads(found)
    assert (search["count"], search["events"][0]["event"], none) == (1, {"n": 1}, b"")
    assert "could not be searched" in orjson.loads(defect)["error"]["condition"]
    question = PendingQuery(wire.Ask(0, 50, 10, items), until_s=0.0)
    answering.work(question, until_s=1e12)
    assert question.is_done and all("error" in orjson.loads(answer) for answer in question.answers)
    question = PendingQuery(wire.Ask(0, 50, 10, items[:1]), until_s=1e12, bytes_left=1)
    answering.work(question, until_s=1e12)
    assert orjson.loads(question.answers[0]) == {"count": 1, "events": []}
