"""Durable receivers with a real outbox file and no sockets: storage, delivery and recovery."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster.base.errors import BusyError, LimitError, ProtocolError, StoreError
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.recording import recorder
from pubsub_cluster.coordinator.queues.routing import intake
from pubsub_cluster.coordinator.queues.store import chunk_cache, outbox_store
from pubsub_cluster.coordinator.queues.store.outbox_format import OutboxState
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE, OutboxStore
from pubsub_cluster.coordinator.storage.sqlite_checks import write_state
from tests.support.durable_harness import Harness
from tests.support.outbox_driver import keep

BIG = b"x" * 3_000


@pytest.fixture
def harness(tmp_path: Path) -> Any:
    made = Harness(tmp_path).start()
    yield made
    made.service.close()


def test_notification_is_stored_before_sending_and_deleted_on_acknowledgement(harness: Harness) -> None:
    number = harness.listen(b"c", window=2)
    record = harness.publish("b1", 10, 11, 12)
    assert record > 0
    harness.service.work(0.0)
    assert not harness.kept and not harness.pushes[b"c"], "nothing before the disk has it"
    harness.until(lambda: bool(harness.kept))
    assert harness.kept == [(record, None)] and harness.on_disk() == 1
    harness.until(lambda: len(harness.received(b"c")) == 2)
    assert harness.received(b"c") == [(1, 10), (2, 11)], "no more than the window"
    (push,) = harness.pushes[b"c"]
    assert (push["owner"], push["durable"], push["publisher"], push["batch_id"]) == ("ann", "a", "p", "b1")
    assert push["events"][0]["ids"] == ["s7"] and push["events"][0]["handles"] == [7]
    harness.receivers.acknowledge(number, 1)
    harness.until(lambda: len(harness.received(b"c")) == 3)
    harness.receivers.acknowledge(number, 3)
    harness.until(lambda: harness.on_disk() == 0)
    sent = harness.delivery.counters.of("ann")
    assert (sent.notifications, sent.dropped) == (3, 0) and sent.bytes_sent > 300
    with pytest.raises(ProtocolError):
        harness.receivers.acknowledge(number, "3")


def test_nothing_is_stored_for_owners_without_receivers(harness: Harness) -> None:
    assert harness.publish("b1", 10) == 0
    harness.listen(b"c", owner="bob")
    assert harness.publish("b2", 10) == 0
    assert not harness.kept


def test_state_is_recovered_after_a_crash(tmp_path: Path) -> None:
    before = Harness(tmp_path).start()
    number = before.listen(b"c")
    before.listen(b"d", owner="bob", name="b")
    before.publish("b1", 10, 11, owners=("ann", "bob"))
    before.publish("b2", 12)
    before.until(lambda: len(before.kept) == 2)
    before.receivers.acknowledge(number, 1)
    before.until(lambda: before.acknowledged_on_disk(number) == 1)
    before.store.close()  # no clean shutdown, as if killed
    after = Harness(tmp_path).start()
    assert not after.delivery.active, "durable receivers cost live delivery nothing"
    assert after.publish("b1", 10, 11, owners=("ann", "bob")) == 0, "a retry is not stored again"
    assert after.receivers.listen(b"e", "r", "ann", "a", 10) == {
        "last": 3,
        "owner": "ann",
        "durable": "a",
        "number": number,
        "sequence": 2,
    }
    after.until(lambda: len(after.received(b"e")) == 2)
    assert after.received(b"e") == [(2, 11), (3, 12)]
    after.listen(b"f", owner="bob", name="b")
    after.until(lambda: len(after.received(b"f")) == 2)
    after.publish("b3", 13)
    after.until(lambda: len(after.received(b"e")) == 3)
    assert after.received(b"e")[-1] == (4, 13)
    after.service.close()


def test_disconnected_receiver_is_later_served_from_disk(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(chunk_cache, "CACHE_SIZE_BYTES_MAX", 200)
    monkeypatch.setattr(chunk_cache, "READ_CHUNKS_MAX", 3)
    number = harness.listen(b"c")
    harness.receivers.unlisten(b"c", "ann", "a")
    for batch in range(20):
        harness.publish(f"b{batch}", batch)
    harness.until(lambda: len(harness.kept) == 20)
    assert not harness.pushes[b"c"]
    harness.listen(b"d", window=5)
    for count in range(5, 25, 5):
        harness.until(lambda count=count: len(harness.received(b"d")) == count)
        harness.receivers.acknowledge(number, count)
    assert harness.received(b"d") == [(price + 1, price) for price in range(20)]


def test_slow_receiver_loses_nothing_and_closed_connection_is_dropped(harness: Harness) -> None:
    harness.listen(b"c")
    harness.room[b"c"] = False
    harness.publish("b1", 1)
    harness.until(lambda: bool(harness.kept))
    harness.until(lambda: harness.service.outbox.queues.connected()[0].is_blocked)
    harness.room[b"c"] = True
    harness.until(lambda: harness.received(b"c") == [(1, 1)])
    harness.room[b"c"] = None
    harness.publish("b2", 2)
    harness.until(lambda: not harness.service.outbox.queues.connected())
    harness.listen(b"d")
    harness.until(lambda: harness.received(b"d") == [(1, 1), (2, 2)])


def test_late_request_of_a_closed_connection_does_not_take_over(harness: Harness) -> None:
    harness.listen(b"new")
    harness.room[b"old"] = None
    harness.listen(b"old")
    assert not harness.pushes[b"new"]
    harness.publish("b1", 1)
    harness.until(lambda: harness.received(b"new") == [(1, 1)])


def test_newer_connection_takes_over_and_the_older_is_notified(harness: Harness) -> None:
    number = harness.listen(b"c")
    harness.publish("b1", 1, 2)
    harness.until(lambda: len(harness.received(b"c")) == 2)
    assert harness.listen(b"d") == number
    assert harness.pushes[b"c"][-1]["ended"] == "taken_over"
    harness.until(lambda: harness.received(b"d") == [(1, 1), (2, 2)])
    harness.receivers.unlisten(b"c", "ann", "a")
    harness.publish("b2", 3)
    harness.until(lambda: harness.received(b"d")[-1] == (3, 3))
    assert len(harness.received(b"c")) == 2


def test_a_forgotten_receiver_leaves_nothing_behind(harness: Harness) -> None:
    number = harness.listen(b"c")
    harness.publish("b1", 1)
    harness.until(lambda: bool(harness.kept))
    assert harness.receivers.forget(b"o", "r2", "ann", "a") is None
    harness.until(lambda: harness.replies[-1][1].get("forgotten") is True)
    assert harness.pushes[b"c"][-1]["ended"] == "forgotten"
    harness.until(lambda: harness.on_disk() == 0)
    assert harness.receivers.forget(b"o", "r3", "ann", "a") == {"forgotten": False}
    harness.receivers.acknowledge(number, 1)  # was in transit
    assert harness.publish("b2", 1) == 0, "the owner has no receiver any more"
    assert harness.listen(b"c") == number + 1


def pages(store: OutboxStore, name: str = "page_count") -> int:
    with closing(sqlite3.connect(store.path)) as connection:
        return int(connection.execute(f"PRAGMA {name}").fetchone()[0])


def test_acknowledged_records_are_deleted_incrementally(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outbox_store, "FREE_PAGES_KEPT", 8)
    monkeypatch.setattr(outbox_store, "PAGES_PER_SHRINK", 16)
    number, empty = harness.listen(b"c"), pages(harness.store)
    event = b'{"x":"%s"}' % (BIG * 100)
    keep(harness.service, "b1", [event])
    harness.until(lambda: len(harness.pushes[b"c"]) == 1)
    assert pages(harness.store) > empty + 70
    sizes: list[int] = []

    def is_small() -> bool:
        sizes.append(pages(harness.store))
        return harness.store.free_pages == 0 and harness.on_disk() == 0 and sizes[-1] < empty + 20

    harness.receivers.acknowledge(number, 1)
    harness.until(is_small)
    assert pages(harness.store, "freelist_count") <= 8 and 3 < len(set(sizes)) < 12
    harness.publish("b2", 5)
    harness.until(lambda: len(harness.pushes[b"c"]) == 2)


def test_empty_file_is_converted_to_incremental_vacuum_on_open(tmp_path: Path) -> None:
    with closing(OutboxStore(tmp_path, "full")) as store, closing(sqlite3.connect(store.path)) as connection:
        connection.execute("PRAGMA auto_vacuum = NONE")
        connection.execute("VACUUM")
        write_state(connection, OutboxState(record_count=1))
        connection.commit()
        assert pages(store, "auto_vacuum") == 0
    OutboxStore(tmp_path, "full").close()
    assert pages(store, "auto_vacuum") == 0, "records are kept in it"
    with closing(sqlite3.connect(store.path)) as connection:
        write_state(connection, OutboxState())
        connection.commit()
    OutboxStore(tmp_path, "full").close()
    assert pages(store, "auto_vacuum") == 2


def small_disk(harness: Harness, more_pages: int) -> Callable[[], None]:
    """Limit the file's growth to some pages; return a function that lifts the limit."""
    connect = harness.store._connect
    with closing(connect()) as connection:
        pages = connection.execute("PRAGMA page_count").fetchone()[0]
    limit = [pages + more_pages]

    def connect_to_small_disk() -> sqlite3.Connection:
        connection = connect()
        connection.execute(f"PRAGMA max_page_count = {limit[0]}")
        return connection

    def give_back() -> None:
        limit[0] = 1 << 30
        harness.store._connection = None

    harness.store._connection = None
    store: Any = harness.store
    store._connect = connect_to_small_disk
    return give_back


def test_full_disk_refuses_publishers_and_keeps_stored_notifications(tmp_path: Path) -> None:
    harness = Harness(tmp_path)
    give_back = small_disk(harness, 40)
    harness.start()
    number = harness.listen(b"c", window=1)
    sent = 0
    while not any(error for _, error in harness.kept):
        sent += 1
        event = b'{"price":%d,"x":"%s"}' % (sent, BIG)
        harness.follow(keep(harness.service, f"b{sent}", [event]))
        harness.until(lambda: len(harness.kept) == sent)  # noqa: B023
    good = sum(error is None for _, error in harness.kept)
    (refused,) = [error for _, error in harness.kept if error is not None]
    assert good > 3 and "full" in str(refused)
    harness.receivers.acknowledge(number, 1)
    give_back()
    again = harness.publish("again", 77)
    harness.until(lambda: harness.kept[-1] == (again, None))
    for count in range(2, good + 2):
        harness.until(lambda: harness.received(b"c")[-1][0] == count)  # noqa: B023
        harness.receivers.acknowledge(number, count)
    assert harness.received(b"c") == [(idx, idx) for idx in range(1, good + 1)] + [(good + 1, 77)]
    harness.service.close()


def test_records_after_a_refused_one_are_refused_without_a_sequence_gap(harness: Harness) -> None:
    harness.listen(b"c")
    harness.publish("good", 1)
    harness.until(lambda: len(harness.kept) == 1)
    harness.store._file._inode = -2  # as if the file had been replaced
    bad = [harness.publish(f"bad{idx}", 2) for idx in range(3)]
    harness.until(lambda: len(harness.kept) == 4)
    assert [record for record, error in harness.kept[1:] if error is not None] == bad
    harness.store._file.opened()
    harness.publish("good again", 3)
    harness.until(lambda: len(harness.received(b"c")) == 2)
    assert harness.received(b"c") == [(1, 1), (2, 3)]


def test_damaged_record_is_skipped_and_the_next_is_delivered(tmp_path: Path) -> None:
    before = Harness(tmp_path).start()
    before.listen(b"c")
    for batch in range(3):
        before.publish(f"b{batch}", batch)
    before.until(lambda: len(before.kept) == 3)
    before.service.close()
    with closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection, connection:
        connection.execute("UPDATE records SET body = x'00' WHERE number = 2")
    after = Harness(tmp_path).start()
    after.listen(b"c")
    after.until(lambda: len(after.received(b"c")) == 2)
    assert after.received(b"c") == [(1, 0), (3, 2)]
    assert (after.receivers.status()["dropped"], after.receivers.status()["damaged_records"]) == (1, 1)
    after.service.close()


def test_slow_disk_makes_publishers_wait(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    harness.listen(b"c")
    monkeypatch.setattr(recorder, "OUTSTANDING_MAX", 2)
    harness.publish("b1", 1)
    harness.publish("b2", 1)
    with pytest.raises(BusyError):
        harness.publish("b3", 1)
    harness.until(lambda: len(harness.kept) == 2)
    harness.publish("b3", 1)
    monkeypatch.setattr(intake, "RECORD_SIZE_BYTES_MAX", 10)
    with pytest.raises(LimitError):
        harness.publish("b4", 1)


def test_receiver_that_cannot_be_stored_is_refused(tmp_path: Path) -> None:
    harness = Harness(tmp_path, OutboxQuotas(receivers_max=1))
    harness.store._file._inode = -2
    harness.start()
    assert harness.receivers.listen(b"c", "r", "ann", "a", None) is None
    harness.until(lambda: bool(harness.replies))
    assert harness.replies[0][1]["error"]["code"] == "store_failed"
    harness.store._file.opened()
    harness.listen(b"c")
    with pytest.raises(LimitError):
        harness.receivers.listen(b"c", "r", "ann", "b", None)
    with pytest.raises(ProtocolError):
        harness.receivers.listen(b"c", "r", "ann", "a", 0)
    harness.service.close()


def test_a_foreign_file_is_refused(tmp_path: Path) -> None:
    OutboxStore(tmp_path, "full").close()
    with closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection, connection:
        connection.execute("UPDATE meta SET value = '99' WHERE key = 'format'")
    with pytest.raises(StoreError, match="unsupported format"):
        OutboxStore(tmp_path, "full")
    (tmp_path / OUTBOX_FILE).write_bytes(b"no database at all" * 100)
    with pytest.raises(StoreError, match="could not be opened"):
        OutboxStore(tmp_path, "full")


def test_status_lists_a_receiver_only_once_it_takes_notifications(harness: Harness) -> None:
    assert harness.receivers.listen(b"c", "r", "ann", "a", 10) is None
    assert harness.publish("b1", 10) == 0 and harness.receivers.status()["count"] == 0
    harness.until(lambda: bool(harness.replies))
    assert harness.receivers.status()["count"] == 1 and harness.publish("b2", 11) > 0
