"""Named queues with a real outbox file: reading, damage, limits and migration."""

import sqlite3
import zlib
from contextlib import closing

import msgspec
import pytest

from pubsub_cluster.base.errors import BusyError, LimitError, StoreError
from pubsub_cluster.coordinator.maintenance.damage import DamageReport, _check_outbox
from pubsub_cluster.coordinator.queues.backlog.chunks import chunk_of, decode_chunk
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import Progress
from pubsub_cluster.coordinator.queues.consuming import consumers
from pubsub_cluster.coordinator.queues.store import chunk_cache, outbox_format
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.coordinator.storage.sqlite_checks import create_tables
from pubsub_cluster.protocol.blocks import Block, Row, decode_blocks, encode_blocks
from tests.support.outbox_driver import OutboxDriver
from tests.support.outbox_queries import execute
from tests.support.steps import finished

OWNERS = ("ann", "bob")


def fill(data_dir, **settings):
    with OutboxDriver(data_dir) as outbox:
        outbox.create_queue("q", owners=OWNERS, **settings)
        for batch in range(3):
            outbox.publish(f"b{batch}", [10 * batch + index for index in range(4)], OWNERS)


def drain(outbox):
    found = []
    while items := outbox.lease("q", max=5):
        found += items
        outbox.settle("q", "ack", items)
    return found


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("length", [1, 2_000])
def test_a_chunk_gives_the_same_rows_in_each_stored_form(is_old, length):
    rows = [Row(number // 2, f"ö{number}" * length, (number,), ("ÿ" * number,)) for number in range(40)]
    metadata = {row.ids[0]: row.owner.encode() for row in rows[::-3]}
    block = Block("p", "b", 5, {at: b"%d" % at for at in range(20)}, rows, metadata, {"ÿ": b"1"})
    stored = msgspec.structs.astuple(block)[:10] if is_old else chunk_of(block)
    chunk, include = decode_chunk(outbox_format.encode(stored)), ["metadata", "expr"]
    for places in ([39], [0, 1, 39], range(3, 30), [7]):
        assert chunk.select(places, include) == block.with_rows([rows[at] for at in places], include)
        assert chunk.owners(places) == [rows[at].owner for at in places]
    for places in ([7], [7, 8], range(3, 30), range(40)):
        assert decode_blocks(encode_blocks([chunk.excerpt(places)])) == [chunk.select(places, ())]
    assert chunk.whole() == block


@pytest.mark.parametrize("digest_s", [0, 0.001])
def test_a_backlog_larger_than_the_cache_is_read_in_order(tmp_path, monkeypatch, digest_s):
    monkeypatch.setattr(chunk_cache, "CACHE_SIZE_BYTES_MAX", 2_000)
    monkeypatch.setattr(chunk_cache, "READ_CHUNKS_MAX", 2)
    monkeypatch.setattr(consumers, "INDEXED_PER_TURN", 3)
    fill(tmp_path, digest_s=digest_s)
    with OutboxDriver(tmp_path) as outbox:
        found = drain(outbox)
    for owner in OWNERS:
        assert [item.event for item in found if item.owner == owner] == [
            10 * batch + index for batch in range(3) for index in range(4)
        ]
    assert not digest_s or len({item.receipt.rsplit("-", 1)[0] for item in found}) == 2
    with closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection:
        for table in ("records", "chunks", "progress"):
            assert not connection.execute(f"SELECT * FROM {table}").fetchall()


@pytest.mark.parametrize(
    "damage",
    [
        "DELETE FROM records WHERE number = 2",
        "UPDATE chunks SET value = x'00' WHERE number = (2 << 20) + 1",
        "DELETE FROM chunks WHERE number = (2 << 20) + 1",
    ],
)
def test_damage_is_found_and_its_loss_is_counted(tmp_path, damage):
    fill(tmp_path)
    execute(tmp_path, damage)
    _check_outbox(tmp_path, report := DamageReport())
    assert report.outbox == 1
    with OutboxDriver(tmp_path) as outbox:
        found, status = drain(outbox), outbox.status()
    assert len({item.sequence for item in found}) + status["dropped"] == 24
    assert 0 < status["dropped"] <= 8 and status["damaged_records"] == 1
    _check_outbox(tmp_path, report := DamageReport())
    assert not report.outbox


def test_damaged_progress_repeats_notifications_and_loses_none(tmp_path):
    fill(tmp_path)
    with OutboxDriver(tmp_path) as outbox:
        outbox.settle("q", "ack", outbox.lease("q", max=1))
    execute(tmp_path, "UPDATE progress SET value = x'00'")
    with OutboxDriver(tmp_path) as outbox:
        assert len(drain(outbox)) == 24 and outbox.status()["damaged_records"] == 1


def test_progress_without_a_record_is_not_applied_to_a_later_one(tmp_path):
    with OutboxDriver(tmp_path) as outbox:
        outbox.create_queue("q", owners=OWNERS)
    with closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection, connection:
        outbox_format.put_progress(connection, [Progress(1, 1, None, None)])
    with OutboxDriver(tmp_path) as outbox:
        outbox.publish("b", [1])
    with OutboxDriver(tmp_path) as outbox:
        assert len(drain(outbox)) == 1


@pytest.mark.parametrize("damage", ["DELETE FROM definitions", "UPDATE definitions SET checksum = 1"])
def test_damaged_queue_definition_fails_the_start(tmp_path, damage):
    fill(tmp_path)
    execute(tmp_path, damage)
    with pytest.raises(StoreError, match="1 of 1 queues"):
        OutboxDriver(tmp_path)


def test_records_that_were_acknowledged_out_of_order_are_no_loss(tmp_path):
    with OutboxDriver(tmp_path) as outbox:
        outbox.create_queue("q", owners=OWNERS)
        for number, owner in enumerate(["ann", "bob", "bob"]):
            outbox.publish(f"b{number}", [number], (owner,))
        outbox.settle("q", "ack", outbox.lease("q").by_owner()["bob"])
    with OutboxDriver(tmp_path) as outbox:
        outbox.publish("b3", [3], ("bob",))
        assert [(item.sequence, item.attempt) for item in drain(outbox)] == [(1, 2), (4, 1)]
        assert outbox.status()["dropped"] == 0


@pytest.mark.parametrize("limit", [{"all_size_bytes_max": 20_000}, {"shares_max": 20}])
def test_queue_that_refuses_when_full_leaves_room_for_others(tmp_path, limit, caplog):
    event = "x" * 1_000
    with OutboxDriver(tmp_path, OutboxQuotas(**limit)) as outbox:
        outbox.create_queue("q", owners=("ann",))
        outbox.create_queue("other", owners=("bob",))
        outbox.create_queue("dropping", owners=("cy",), on_full="drop_oldest")
        kept = 0
        with pytest.raises(BusyError, match="`q` is full"):
            while kept < 100:
                outbox.publish(f"a{kept}", [event])
                kept += 1
        outbox.until(lambda: "queue q in the tenant default is full and refuses" in caplog.text)
        for number in range(30):
            outbox.publish(f"c{number}", [event], ("cy",))
        outbox.until(lambda: "queue dropping in the tenant default is full and drops" in caplog.text)
        assert outbox.publish("b", [event], ("bob",)) is None
        assert 10 < kept == len(drain(outbox)) and len(outbox.lease("other")) == 1
        assert outbox.status()["dropped"] + len(outbox.lease("dropping")) == 30 and outbox.status()["dropped"]


def test_queues_and_receivers_have_separate_limits(tmp_path):
    with OutboxDriver(tmp_path, OutboxQuotas(receivers_max=1, queues_max=1)) as outbox:
        outbox.create_queue("q")
        outbox.create("ann")
        with pytest.raises(LimitError, match="too many queues"):
            outbox.create_queue("another")


def test_a_receiver_cannot_acknowledge_for_a_named_queue(tmp_path):
    fill(tmp_path)
    with OutboxDriver(tmp_path) as outbox:
        outbox.receivers.acknowledge(1, 24)
        assert len(drain(outbox)) == 24


def test_format_2_is_migrated(tmp_path):
    def row(number, *value):
        encoded = msgspec.msgpack.encode([number, *value])
        return number, zlib.crc32(encoded), encoded

    body = msgspec.msgpack.encode(
        [[(4, b"40"), (6, b"60")], {"bob": [(1, [8], ["t"])], "ann": [(0, [7], ["s"]), (1, [7], ["s"])]}]
    )
    shares = [(2, 1, [6], 34), (1, 3, [4, 6], 68)]
    tables = {name: outbox_format.TABLES[name] for name in ("meta", "receivers", "records")}
    with closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection, connection:
        create_tables(connection, tables, "2", outbox_format.OutboxState(5, 2, 2, 1))
        receivers = [row(1, "ann", "mailer", 3, 4, 0, 4), row(2, "bob", "mailer", 0, 1, 0, 1)]
        connection.executemany("INSERT INTO receivers VALUES (?, ?, ?)", receivers)
        header = row(9, "p", "b", len(body), shares, 77, zlib.crc32(body))
        connection.execute("INSERT INTO records VALUES (?, ?, ?, ?)", (*header, body))
    with OutboxDriver(tmp_path) as outbox:
        assert [outbox.receive(owner) for owner in OWNERS] == [[(4, "b", 60)], [(1, "b", 60)]]
        assert (outbox.status()["dropped"], outbox.status()["damaged_records"]) == (0, 0)


@pytest.mark.parametrize("on_full", ["drop_oldest", "refuse"])
def test_deleted_chunks_count_against_no_limit_before_or_after_a_restart(tmp_path, on_full):
    quotas = OutboxQuotas(all_size_bytes_max=100_000)
    with OutboxDriver(tmp_path, quotas) as outbox:
        outbox.create_queue("q", owners=OWNERS, attempts_max=1, on_full=on_full)
        for batch in range(20):
            outbox.publish(f"b{batch}", ["x" * 1_000] * 20)
            first, *rest = outbox.lease("q")
            outbox.settle("q", "nack", [first])
            outbox.settle("q", "ack", rest)
            outbox.until(lambda: not outbox.service._is_checkpointing)
        before = outbox.status("default")
    assert before["size_bytes"] < 25_000
    with OutboxDriver(tmp_path, quotas) as outbox:
        assert outbox.status("default") == before
        assert outbox.service.outbox.queues.named("default", "q").dead_count == 20


def test_chunk_above_the_lease_size_limit_is_leased_whole(tmp_path, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.coordinator.queues.backlog.leases.LEASE_SIZE_BYTES_MAX", 1)
    fill(tmp_path)
    with OutboxDriver(tmp_path) as outbox:
        outbox.create_queue("wide", owners=tuple("abcde"))
        outbox.publish("wide", [0], tuple("abcde"))
        assert len(outbox.lease("wide")) == 5
        assert len(outbox.lease("q")) == 4, "a further chunk ends the lease"


def test_replayed_dead_letters_come_once_each_and_in_order(tmp_path):
    fill(tmp_path, attempts_max=1)
    with OutboxDriver(tmp_path) as outbox:
        outbox.settle("q", "nack", outbox.lease("q"))
        leases = outbox.service.consumers.of(outbox.service.outbox.queues.named("default", "q")).leases
        chosen = [1, 2, 3, 6, 7, 8, 9, 10, 24]
        assert finished(leases.replay(chosen)) == len(chosen) and leases.lanes.unindexed(
            9
        ).sequences == range(1, 3)
        assert [item.sequence for item in outbox.lease("q")] == chosen
