"""A request that is resent after a crash has no second effect, wherever the crash came."""

import time

import pytest

from pubsub_cluster.base.errors import CallerError, PreconditionError
from pubsub_cluster.coordinator.storage import admin_log
from pubsub_cluster.coordinator.storage.admin_log import ADMIN_LOG_FILE, KEPT_S, AdminLog


def refused():
    raise CallerError("refused")


def test_only_a_recent_success_is_recognised(tmp_path, monkeypatch):
    log = AdminLog(tmp_path)
    assert log.once("good", lambda: {"n": 1}) == {"n": 1}
    with pytest.raises(CallerError):
        log.once("bad", refused)
    log.once("empty", dict)
    log = AdminLog(tmp_path)
    assert [log.once(name, lambda: {"n": 2}) for name in ("good", "bad", "empty")] == [{"n": 1}, {"n": 2}, {}]
    later = time.time() + KEPT_S + 1
    monkeypatch.setattr(time, "time", lambda: later)
    assert log.once("good", lambda: {"n": 3}) == {"n": 3}


@pytest.mark.parametrize("torn_bytes", [0, 10])
def test_an_interrupted_change_is_made_again_only_if_nothing_has_followed(tmp_path, torn_bytes):
    path = tmp_path / ADMIN_LOG_FILE
    AdminLog(tmp_path).once("add", dict)
    begun, done = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(begun + done[:torn_bytes])
    assert AdminLog(tmp_path).once("add", lambda: {"n": 2}) == {"n": 2}
    path.write_bytes(begun + done[:torn_bytes])
    AdminLog(tmp_path).once("revoke", dict)
    with pytest.raises(PreconditionError):
        AdminLog(tmp_path).once("add", pytest.fail)


def test_the_file_stays_small_and_keeps_the_latest(tmp_path, monkeypatch):
    monkeypatch.setattr(admin_log, "REQUESTS_MAX", 3)
    monkeypatch.setattr(admin_log, "SPARE_LINES", 0)
    log = AdminLog(tmp_path)
    for n in range(20):
        log.once(str(n), dict)
        assert len((tmp_path / ADMIN_LOG_FILE).read_bytes().splitlines()) <= 9
        assert AdminLog(tmp_path).result_of(str(max(n - 2, 0))) == {}


def test_a_log_that_cannot_be_used_stops_no_request(tmp_path, caplog):
    (tmp_path / ADMIN_LOG_FILE).mkdir()
    assert AdminLog(tmp_path).once("revoke", lambda: {"n": 1}) == {"n": 1}
    assert "cannot be read" in caplog.text and "cannot be written" in caplog.text
