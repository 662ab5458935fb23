"""Runtime settings are stored, reported and reset; one that cannot be stored is not applied."""

from pathlib import Path

import pytest

from pubsub_cluster.base.errors import LimitError, ProtocolError, StoreError
from pubsub_cluster.coordinator.listeners.multicast.groups import GROUPS_DEFAULT
from pubsub_cluster.coordinator.storage.settings_file import SETTINGS_FILE, Settings, write_settings
from pubsub_cluster.coordinator.tuning import settings as settings_module
from pubsub_cluster.tuner.messages import FrozenTable
from tests.support.settings_parts import Parts, failing

TABLE = {"attributes": ["b", "a"], "slices": [4, 0], "clauses": 7}
FROZEN = (FrozenTable(("b", "a"), (4, 0)),)


def test_settings_survive_a_restart_and_can_be_reset(tmp_path: Path) -> None:
    first = Parts(tmp_path, self_check_rows=7)
    assert first.settings.status()["set"] == [] and first.self_check.row_count == 7
    first.settings.set("bm_max", 5000)
    first.settings.set("self_check_rows", 3)
    assert first.sent[-1].thresholds.bm_max == 5000.0

    second = Parts(tmp_path, self_check_rows=9)
    status = second.settings.status()
    assert status["bm_max"] == 5000.0 and status["set"] == ["bm_max", "self_check_rows"]
    assert second.self_check.row_count == status["self_check_rows"] == 3
    second.settings.tell_tuner()
    assert second.sent[-1].thresholds.bm_max == 5000.0
    second.settings.set("bm_max", None)
    second.settings.set("self_check_rows", None)
    status = second.settings.status()
    assert status["bm_max"] == "auto" and status["self_check_rows"] == 9 and status["set"] == []
    assert Parts(tmp_path, self_check_rows=5).self_check.row_count == 5


def test_group_count_and_multicast_threshold_can_be_set(tmp_path: Path) -> None:
    first = Parts(tmp_path)
    status = first.settings.status()
    assert status["multicast_threshold"] == "auto" and status["multicast_groups"] == GROUPS_DEFAULT
    assert first.groups.group_count == GROUPS_DEFAULT and first.multicast.threshold is None
    first.settings.set("multicast_threshold", 0.15)
    first.settings.set("multicast_groups", 7)
    assert first.multicast.threshold == 0.15 and first.groups.group_count == 7

    second = Parts(tmp_path)
    assert second.settings.status()["multicast_threshold"] == 0.15 and second.groups.group_count == 7
    second.settings.set("multicast_threshold", None)
    assert second.multicast.threshold is None and second.settings.status()["multicast_threshold"] == "auto"
    for name, value in (("multicast_threshold", 1.5), ("multicast_groups", -1), ("multicast_groups", 2_000)):
        with pytest.raises(LimitError, match=name):
            second.settings.set(name, value)
    with pytest.raises(ProtocolError, match="whole"):
        second.settings.set("multicast_groups", 1.5)
    with pytest.raises(LimitError, match="out of range"):
        second.settings.set("bm_max", 1e300)


def test_a_stored_tree_setting_is_dropped_without_a_warning(tmp_path: Path, caplog) -> None:
    write_settings(tmp_path, Settings(values={"tree": 1, "bm_max": 5}))
    assert Parts(tmp_path).settings.status()["set"] == ["bm_max"]
    assert not caplog.records


def test_tables_stay_frozen_after_a_start(tmp_path: Path) -> None:
    first = Parts(tmp_path)
    first.tuner.summary = {"subscriptions": 10, "tables": [TABLE]}
    first.settings.freeze(True)
    assert first.sent[-1].frozen == FROZEN
    first.tuner.summary = {"subscriptions": 10, "tables": []}
    first.settings.freeze(True)  # again: they are frozen already
    second = Parts(tmp_path)
    assert second.settings.status()["frozen"] is True
    second.settings.tell_tuner()
    assert second.sent[-1].frozen == FROZEN
    second.settings.freeze(False)
    assert second.sent[-1].frozen is None and second.settings.status()["frozen"] is False
    assert Parts(tmp_path).settings.status()["frozen"] is False


def test_freeze_before_any_layout_applies_to_the_first_layout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    parts = Parts(tmp_path)
    parts.settings.freeze(True)
    parts.tuner.summary = {"subscriptions": 0, "tables": []}
    parts.settings.layout_built()
    assert [message.frozen for message in parts.sent] == [None]
    parts = Parts(tmp_path)  # a start that finds them frozen has no layout either
    parts.tuner.summary = {"subscriptions": 10, "tables": [TABLE]}
    with monkeypatch.context() as patch:
        patch.setattr(settings_module, "write_settings", failing)
        parts.settings.layout_built()  # logged; the coordinator keeps running
    assert parts.sent == []
    parts.settings.layout_built()
    assert parts.sent[-1].frozen == FROZEN
    parts.tuner.summary = {"subscriptions": 10, "tables": []}
    parts.settings.layout_built()
    assert len(parts.sent) == 1


def test_setting_that_cannot_be_stored_is_not_applied(tmp_path: Path) -> None:
    parts = Parts(tmp_path)
    parts.settings.set("rp_min", 10)
    before = parts.settings.status()
    (tmp_path / f"{SETTINGS_FILE}.part").mkdir()  # blocks the write
    with pytest.raises(StoreError, match="could not be saved"):
        parts.settings.set("bm_max", 1)
    with pytest.raises(LimitError, match="above `rp_min`"):
        parts.settings.set("b_min", 11)
    for name, value in (("bm_min", None), ("bm_max", "5"), ("self_check_rows", 1.5)):
        with pytest.raises(ProtocolError):
            parts.settings.set(name, value)
    assert parts.settings.status() == before and len(parts.sent) == 1
    assert Parts(tmp_path).settings.status() == before


@pytest.mark.parametrize(
    "content",
    [
        b"{",
        b"[]",
        b'{"values": {"bm_max": -1}}',
        b'{"values": {"no such": 1}}',
        b'{"new": 1}',
        b'{"is_frozen": true, "tables": [{"attributes": ["a", "b"], "slices": [0]}]}',
    ],
)
def test_start_ignores_invalid_stored_settings(tmp_path: Path, content: bytes) -> None:
    (tmp_path / SETTINGS_FILE).write_bytes(content)
    parts = Parts(tmp_path)
    assert parts.settings.status()["set"] == [] and not parts.settings.status()["frozen"]
    assert (tmp_path / SETTINGS_FILE).read_bytes() == content


def test_unknown_keys_do_not_drop_the_known_settings(tmp_path: Path, caplog) -> None:
    (tmp_path / SETTINGS_FILE).write_text('{"values": {"rp_min": 10, "later": 1}, "new": 1}')
    assert Parts(tmp_path).settings.status()["set"] == ["rp_min"]
    assert "`later`" in caplog.text and "'new'" in caplog.text
