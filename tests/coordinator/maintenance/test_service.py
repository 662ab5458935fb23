"""The maintenance service: tasks are refused, started, retried after a death and reported."""

import io
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.coordinator.maintenance.jobs import ATTEMPTS_MAX, Job, MaintenanceService
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from tests.support.collaborators import with_only


def new_service() -> MaintenanceService:
    """A service without a real process; `dies` simulates the death of one."""
    admin_log = SimpleNamespace(result_of=lambda _: None)
    return with_only(MaintenanceService, admin_log=admin_log, given_schema=EMPTY_SCHEMA, jobs={})


def dies(service: MaintenanceService) -> None:
    """The maintenance process takes the first task and is killed."""
    job = service._waiting.popleft()
    job.attempts += 1
    service._running = job
    service._process = SimpleNamespace(stdout=io.BytesIO(), returncode=-9)
    service._finish(1.0)


def test_task_is_retried_a_few_times_after_its_process_dies() -> None:
    service = new_service()
    job = service.submit("backup", "r1", "/a/file")
    for _ in range(ATTEMPTS_MAX - 1):
        dies(service)
        assert job.state == "waiting" and list(service._waiting) == [job]
    dies(service)
    assert job.state == "failed" and job.error is not None and "died" in job.error["condition"]
    assert not service._waiting


@pytest.mark.parametrize("what", ["table", "processes"])
def test_task_that_cannot_start_fails_alone(
    what: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither a missing log nor a failure to spawn the process ends the coordinator."""
    store = ChangeLog(tmp_path, "full")
    service = new_service()
    if what == "table":
        store.path.unlink()
        monkeypatch.setattr(service, "_task", lambda job: store.stored_schema())
    else:
        task = msgspec.defstruct("Task", [("progress_fd", None)])(None)
        monkeypatch.setattr(service, "_task", lambda job: task)
        monkeypatch.setattr(subprocess, "Popen", no_more_processes)
    job = service.submit("backup", "r1", "/a/file")
    service.tick(1.0)
    store.close()
    assert job.state == "failed" and job.error is not None
    assert ("removed or replaced" if what == "table" else "could not be started") in job.error["condition"]
    assert not store.path.exists() or what == "processes"
    assert service._process is None and not service._waiting


def test_snapshots_are_spaced_unless_the_catalogue_has_grown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    registry = SimpleNamespace(version=0, live_count=0)
    config = SimpleNamespace(snapshot_after=10)
    service = with_only(
        MaintenanceService, registry=registry, config=config, given_schema=EMPTY_SCHEMA, jobs={}
    )

    service._layout_to_cache, service._expects_index = lambda: None, lambda _: False

    def is_due(now_s: float, version: int, live_count: int) -> bool:
        registry.version, registry.live_count = version, live_count
        return service._snapshot_is_due(now_s)

    assert is_due(0.0, 100, 100), "many changes, and more go on"
    snapshot = Job(0, "snapshot")
    snapshot.seconds = 3.0
    service._done(snapshot, {"version": 100, "subscriptions": 100}, now_s=3.0)
    assert not is_due(4.0, 110, 110), "few changes, and more go on"
    assert not is_due(5.0, 300, 199), "the pause is ten times its duration"
    assert is_due(5.0, 301, 200), "a start would have to replay half of them"
    assert not is_due(32.9, 302, 199) and is_due(33.1, 303, 199)
    snapshot.seconds = 1.0
    service._done(snapshot, {"version": 303, "subscriptions": 0}, now_s=34.0)
    assert not is_due(35.0, 900, 0) and not is_due(36.0, 1_500, 99), "many changes, of which little stays"
    service._done(snapshot, {"version": 1_500, "subscriptions": 600}, now_s=37.0)
    assert not is_due(38.0, 1_798, 898) and is_due(38.0, 1_799, 899), "a third of a large one is more"
    service._failed(Job(0, "snapshot"), {"condition": "no room", "code": "store_failed"}, now_s=40.0)
    assert not is_due(41.0, 9_000, 8_000), "the next one would fail too"


def test_the_index_of_a_finished_load_is_stored_without_the_usual_wait(monkeypatch) -> None:
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    registry, config = SimpleNamespace(version=1_000, live_count=1_000), SimpleNamespace(snapshot_after=10)
    service = with_only(
        MaintenanceService, registry=registry, config=config, given_schema=EMPTY_SCHEMA, jobs={}
    )
    service._layout_to_cache = lambda: layout
    service._done(Job(0, "snapshot", seconds=60.0), {"version": 750, "subscriptions": 750}, now_s=1.0)
    layout = SimpleNamespace(version=500)
    assert not service._snapshot_is_due(2.0), "a better layout follows"
    layout = SimpleNamespace(version=1_000)
    assert service._snapshot_is_due(3.0)
    service._cached_rows = 1_000
    assert not service._snapshot_is_due(4.0), "edits alone wait"


def test_the_snapshot_of_a_load_waits_a_while_for_its_index(monkeypatch) -> None:
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    registry = SimpleNamespace(version=150_000, live_count=150_000)
    config = SimpleNamespace(snapshot_after=10_000, engine="layout", injected_clock=False)
    tuner = SimpleNamespace(policy=SimpleNamespace(rows=150_000, base_rows=70_000), ready=True, failures=0)
    service = with_only(
        MaintenanceService, registry=registry, config=config, tuner=tuner, given_schema=EMPTY_SCHEMA, jobs={}
    )
    assert [service._snapshot_is_due(now_s) for now_s in (0.0, 29.0, 30.0)] == [False, False, True]
    tuner.failures = 1
    assert service._snapshot_is_due(29.0), "no index is to be expected"
    registry.version, tuner.failures = 200_000, 0
    assert service._snapshot_is_due(31.0), "a start would have to replay too much"
    registry.version = tuner.policy.base_rows = 150_000
    assert service._snapshot_is_due(32.0)


def no_more_processes(*_: Any, **__: Any) -> None:
    raise BlockingIOError(11, "Resource temporarily unavailable")


def test_invalid_path_or_number_is_refused() -> None:
    service = new_service()
    for path in (None, 5, "relative", "/a\0b"):
        with pytest.raises(ProtocolError, match="path"):
            service.submit("backup", "r1", path)
    with pytest.raises(ProtocolError, match="credentials"):
        service.submit("backup", "r1", "/a/file", credentials="no")
    job = service.submit("verify", "r2")
    for number in (True, "1", [job.number], {}, None, job.number + 1):
        with pytest.raises(ProtocolError, match="no such job"):
            service.job(number)


def test_task_requested_before_a_restore_runs_after_it() -> None:
    jobs: dict[int, Job] = {}
    before = with_only(MaintenanceService, given_schema=EMPTY_SCHEMA, jobs=jobs)
    before.admin_log = new_service().admin_log
    job = before.submit("backup", "r1", "/a/file")
    after = with_only(MaintenanceService, given_schema=EMPTY_SCHEMA, jobs=jobs)
    assert list(after._waiting) == [job]


def test_no_job_starts_between_a_prepared_restore_and_the_restart() -> None:
    service = new_service()
    service.restart = lambda: None
    first, second = (service.submit("restore", request, "/a/file") for request in ("r1", "r2"))
    service._done(service._waiting.popleft(), {}, 1.0)
    service.tick(2.0)
    assert service.restoring is first and list(service._waiting) == [second]


def test_job_id_of_an_earlier_incarnation_is_not_reused() -> None:
    before, after = new_service(), new_service()
    mine = before.submit("backup", "r1", "/a/file")
    after.submit("backup", "r2", "/another/file")
    with pytest.raises(ProtocolError, match="no such job"):
        after.job(mine.number)
