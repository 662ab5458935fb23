"""Imported statistics are validated and copied, survive restarts and can be cleared."""

import os
import signal
from pathlib import Path

import orjson
import pytest

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import ProtocolError, StoreError
from pubsub_cluster.cli.cluster.tune import page
from pubsub_cluster.client.blocking import run
from pubsub_cluster.coordinator.storage.statistics_file import PREFIX, copy_statistics
from pubsub_cluster.coordinator.tuning import settings
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.protocol.batch import decode_payload, payload_from_dicts
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.tuner.messages import STATISTICS_FILE
from pubsub_cluster.tuner.statistics import frequencies_file
from pubsub_cluster.tuner.statistics.frequencies import EventCounter
from pubsub_cluster.tuner.statistics.frequencies_file import (
    StoredFrequencies,
    read_frequencies,
    write_frequencies,
)
from tests.support.clusters import next_generation, wait_until
from tests.support.settings_parts import Parts, failing

NO_SCHEMA = orjson.dumps(EMPTY_SCHEMA.to_json()).decode()
SIDES = Schema((Attribute("side", DomainKind.ENUMERATED, ("buy", "sell")),))


def counted(folder: Path, events: int = 1_000, schema: Schema = EMPTY_SCHEMA) -> Path:
    """Write statistics of events in which `rare` has many values and `common` two; return their folder."""
    counter = EventCounter()
    payload = payload_from_dicts([{"rare": number, "common": number % 2} for number in range(events)])
    counter.add(decode_payload(payload.header, payload.buffers), "here", 0)
    folder.mkdir()
    stored = StoredFrequencies(counter.frequencies(), schema.to_json(), {"made_us": 5})
    write_frequencies(folder / STATISTICS_FILE, stored)
    return folder


def copies(data_dir: Path) -> list[str]:
    return sorted(path.name for path in data_dir.glob(f"{PREFIX}*"))


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    folder = tmp_path / "data"
    folder.mkdir()
    return folder


def test_imported_statistics_are_copied_unchanged(tmp_path: Path, data_dir: Path) -> None:
    given = counted(tmp_path / "given")
    for path in (given, given / STATISTICS_FILE):
        facts = copy_statistics(path, data_dir, NO_SCHEMA)
        assert facts["events"] == facts["sampled_events"] == 1_000 and facts["made_us"] == 5
        assert (data_dir / facts["file"]).read_bytes() == (given / STATISTICS_FILE).read_bytes()
    assert len(copies(data_dir)) == 2  # neither is active


def test_unusable_statistics_are_refused_and_leave_no_file(
    tmp_path: Path, data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = counted(tmp_path / "given", schema=SIDES)
    with pytest.raises(StoreError, match="different schema") as refused:
        copy_statistics(given, data_dir, NO_SCHEMA)
    assert refused.value.seen == ["side"]
    assert copy_statistics(given, tmp_path, orjson.dumps(SIDES.to_json()).decode())["events"] == 1_000
    with pytest.raises(StoreError, match="no such file"):
        copy_statistics(tmp_path / "nowhere", data_dir, NO_SCHEMA)
    good = (given / STATISTICS_FILE).read_bytes()
    (given / STATISTICS_FILE).write_bytes(good[:100] + bytes([good[100] ^ 1]) + good[101:])
    with pytest.raises(StoreError, match="damaged"):
        copy_statistics(given, data_dir, NO_SCHEMA)
    monkeypatch.setattr(frequencies_file, "STATISTICS_FORMAT", 0)
    with pytest.raises(StoreError, match="another version"):
        copy_statistics(counted(tmp_path / "old"), data_dir, NO_SCHEMA)
    assert copies(data_dir) == []


def test_imported_statistics_apply_until_cleared(
    tmp_path: Path, data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = Parts(data_dir)
    assert first.settings.statistics() is None and first.tuner.policy.samples_count
    one = copy_statistics(counted(tmp_path / "one"), data_dir, NO_SCHEMA)
    first.settings.take_statistics(one)
    assert first.tuner.policy.asked and not first.tuner.policy.samples_count
    second = Parts(data_dir)
    assert second.settings.statistics() == one
    second.settings.tell_tuner()
    path = second.sent[-1].statistics
    assert path is not None and read_frequencies(Path(path)).frequencies.event_count == 1_000
    two = copy_statistics(counted(tmp_path / "two", 7), data_dir, NO_SCHEMA)
    with monkeypatch.context() as patch:
        patch.setattr(settings, "write_settings", failing)
        with pytest.raises(StoreError):
            second.settings.take_statistics(two)
    assert second.settings.statistics() == one and len(copies(data_dir)) == 2
    second.settings.take_statistics(two)
    assert copies(data_dir) == [two["file"]] and second.sent[-1].statistics == str(data_dir / two["file"])
    second.settings.take_statistics(None)
    assert second.sent[-1].statistics is None and second.tuner.policy.samples_count
    assert copies(data_dir) == [] and Parts(data_dir).settings.statistics() is None


@pytest.mark.cluster
def test_cluster_chooses_tables_by_imported_statistics(tmp_path: Path, tmp_data_dir: Path) -> None:
    """Also after a restart; a failed import changes nothing."""
    with Cluster(data_dir=tmp_data_dir) as cluster, cluster.client() as client:
        for number in range(20):
            client.subscribe(f"rare = {number} and common = {number % 2}")
        given = counted(tmp_path / "given")
        before = client.status()["generation"]
        facts = client.tune_import_statistics(given)
        assert facts["events"] == 1_000 and client.tune_show()["statistics"]["source"].startswith(str(given))
        assert next_generation(client) > before
        layout = client.tune_show()["layout"]
        assert (layout["statistics"], layout["sampled_events"]) == ("imported", 1_000)
        (given / STATISTICS_FILE).write_bytes(b"no statistics")
        with pytest.raises(StoreError, match="file type is not recognised"):
            client.tune_import_statistics(given)
        with pytest.raises(ProtocolError, match="absolute"):
            run(client._session.ask(Op.TUNE, {"action": "import_statistics", "path": "here"}))
        assert client.tune_show()["statistics"]["file"] == facts["file"]
    with Cluster(data_dir=tmp_data_dir) as cluster, cluster.client() as client:
        next_generation(client)
        shown = client.tune_show()
        assert shown["layout"]["statistics"] == "imported"
        assert "statistics of 1,000 events, imported from" in page(shown)
        (tmp_data_dir / facts["file"]).write_bytes(b"damaged since")
        pid = client.status()["tuner"]["pid"]
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: tuner_is_another(client, pid), "another tuner")
        next_generation(client)
        layout = client.tune_show()["layout"]
        assert (
            layout["statistics"] == "sampled" and "file type is not recognised" in layout["statistics_error"]
        )
        client.tune_clear_statistics()
        next_generation(client)
        shown = client.tune_show()
        assert shown["statistics"] is None and shown["layout"]["statistics"] == "sampled"
        assert "statistics source" in page(shown) and copies(tmp_data_dir) == []


def tuner_is_another(client: Client, pid: int) -> bool:
    tuner = client.status()["tuner"]
    return bool(tuner["ready"]) and tuner["pid"] != pid
