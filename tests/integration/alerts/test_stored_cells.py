"""An event means the same when it is tested again or its key is read, and receivers see only its values."""

import io
import sqlite3
from contextlib import closing
from datetime import UTC, date, datetime

import msgspec
import pyarrow as pa
import pytest

from pubsub_cluster import Attribute, Schema
from pubsub_cluster.coordinator.queues.backlog.chunks import Chunk
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.language.cells import ALL_READINGS
from pubsub_cluster.readers import Reader, read_batches
from pubsub_cluster.readers.formats import csv_rows
from pubsub_cluster.readers.options import ReadOptions
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

pytestmark = pytest.mark.long

FLATS = "id,price,garden,zip\n1.1,400,yes,10115\n1.10,400,yes,10117\n2,450,yes,10119\n"
SHOWN = [{"id": 1.1, "price": 400, "garden": "yes", "zip": zip_code} for zip_code in (10115, 10117)]
RULE = "garden = TRUE AND zip PREFIX '10' AND price < {}"
QUEUES = {"digest": {"digest_s": 3_600}, "alarm": {"hold_s": 600}}
TEN = datetime(2026, 3, 5, 10)


def simulated(data_dir=None, **settings):
    return SimulatedCluster(data_dir, has_tuner=False, workers=1, **settings)


@pytest.fixture(params=["rows", "lines", "columns"])
def table(request, monkeypatch):
    """Return a function that reads CSV as a batch of one form."""
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0 if request.param == "columns" else 1 << 30)

    def read(text):
        file = io.BytesIO(text.encode())
        if request.param == "lines":
            return next(Reader(file, ReadOptions(format="csv", readings=ALL_READINGS)).blocks()).lines
        (batch,) = read_batches(file, format="csv")
        assert isinstance(batch, pa.Table) == (request.param == "columns")
        return batch

    return read


def prepare(client, rule):
    for name, settings in QUEUES.items():
        client.queue_put(name, key="id", **settings)
    client.subscribe(rule, id="flat", owner="ann")


def delivered(cluster, client):
    cluster.advance(3_601)
    return [sorted((one.event for one in drain(client, name)), key=str) for name in QUEUES]


@pytest.mark.parametrize("between", ["nothing", "restart", "backup"])
def test_an_edit_drops_only_the_rows_that_no_longer_match(tmp_data_dir, table, between):
    with simulated(tmp_data_dir / "data") as cluster:
        client = cluster.client(tenant="shop")
        prepare(client, RULE.format(500))
        assert client.publish(table(FLATS)).match_count == 3
        client.update("flat", RULE.format(420))
        if between == "nothing":
            assert delivered(cluster, client) == [SHOWN, SHOWN]
            return
        cluster.client().backup(tmp_data_dir / "backup")
    with simulated(tmp_data_dir / ("data" if between == "restart" else "backup")) as cluster:
        cluster.client().queue_resume_all()
        client = cluster.client(tenant="shop")
        assert delivered(cluster, client) == [SHOWN, SHOWN]


def test_a_row_that_an_edit_has_dropped_can_match_again(table):
    with simulated() as cluster:
        client = cluster.client(tenant="shop")
        prepare(client, RULE.format(500))
        client.publish(table(FLATS))
        client.update("flat", RULE.format(100))
        assert delivered(cluster, client) == [[], []]
        client.update("flat", RULE.format(500))
        client.publish(table(FLATS.replace("450", "550")))
        assert delivered(cluster, client) == [SHOWN, SHOWN]


def test_the_row_of_a_timer_keeps_its_cells_in_a_digest(table):
    with simulated() as cluster:
        client = cluster.client(tenant="shop")
        client.queue_put("both", key="id", hold_s=600, digest_s=3_600)
        client.subscribe(RULE.format(500), id="flat")
        client.publish(table(FLATS))
        cluster.advance(601)
        client.update("flat", RULE.format(420))
        cluster.advance(3_601)
        assert sorted((one.event for one in drain(client, "both")), key=str) == SHOWN


@pytest.mark.parametrize("hold_s", [None, 600])
def test_open_alarms_show_the_keys_that_tell_them_apart(table, hold_s):
    with simulated() as cluster:
        client = cluster.client(tenant="shop")
        client.queue_put("alarms", key="id", notify_cleared=True, hold_s=hold_s)
        client.subscribe("price < 500")
        client.publish(table(FLATS))
        cluster.advance(601)
        assert {one.key for one in client.queue_active("alarms")} == {1.1, "1.10", 2}


def test_what_format_6_has_stored_is_tested_after_an_edit(tmp_data_dir):
    def without_cells(one):
        return msgspec.msgpack.encode(msgspec.structs.astuple(one)[:11] if isinstance(one, Chunk) else one)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(outbox_format, "encode", without_cells)
        with simulated(tmp_data_dir) as cluster:
            prepare(client := cluster.client(), "price < 420")
            client.publish([{"id": 1, "price": 400}, {"id": 2, "price": 415}])
    with closing(sqlite3.connect(tmp_data_dir / OUTBOX_FILE)) as connection, connection:
        connection.execute("UPDATE meta SET value = '6' WHERE key = 'format'")
    with simulated(tmp_data_dir) as cluster:
        (client := cluster.client()).update("flat", "price < 410")
        assert delivered(cluster, client) == [[{"id": 1, "price": 400}]] * 2


@pytest.mark.parametrize("name", ["\ufdd1sensor", "sensor (as text)"])
def test_no_member_clears_the_alarm_of_another_key(table, name):
    hall = {"sensor": "hall", name: "freezer", "celsius": 0}
    with simulated() as cluster:
        client = cluster.client(tenant="shop")
        client.queue_put("alarms", key="sensor", notify_cleared=True)
        client.subscribe("celsius > 8")
        client.publish({"sensor": "freezer", "celsius": 20})
        for batch in (hall, msgspec.json.encode(hall), table(f"sensor,{name},celsius\nhall,freezer,0\n")):
            client.publish(batch)
        assert [one.state for one in drain(client, "alarms")] == ["matched"]


@pytest.mark.parametrize("is_declared", [False, True])
@pytest.mark.parametrize("other", [1, [1, 2]], ids=["columns", "rows"])
@pytest.mark.parametrize("time", [TEN, TEN.replace(microsecond=5_000, tzinfo=UTC), date(2026, 3, 5)])
def test_a_time_column_is_the_text_of_its_rows_and_is_tested_again(time, other, is_declared):
    rows = [{"id": 1, "at": time, "n": other}, {"id": 2, "at": time.replace(day=2), "n": other}]
    found = []
    with simulated(schema=Schema((Attribute("at", "timestamp"),) * is_declared)) as cluster:
        for tenant, batch in ("rows", rows), ("frame", pa.Table.from_pylist(rows)):
            prepare(client := cluster.client(tenant=tenant), "at >= '2026-03-01'")
            assert client.publish(batch).match_count == 2
            client.update("flat", "at >= '2026-03-04'")
            found.append(delivered(cluster, client))
    assert found[0] == found[1] == [[rows[0] | {"at": msgspec.to_builtins(time)}]] * 2


def test_nan_is_a_missing_value_that_receivers_see_as_null():
    event = {"a": 1, "b": float("nan"), "c": 'a "NaN" NaN'}
    text = b'{"a": 1, "b": NaN, "c": "a \\"NaN\\" NaN"}'
    with simulated() as cluster:
        client = cluster.client(tenant="shop")
        client.queue_put("all")
        client.subscribe("a = 1 AND NOT EXISTS b")
        for batch in (event, pa.Table.from_pylist([event]), text, b"[%b]" % text):
            client.publish(batch)
        assert [one.event for one in drain(client, "all")] == [event | {"b": None}] * 4
