"""Coordinator incarnations in one process: what ends them, and that they never overlap."""

import weakref
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pubsub_cluster.base.errors import LimitError, PubSubError, SegmentError, StartError
from pubsub_cluster.coordinator import lifecycle
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.maintenance.jobs import MaintenanceService
from pubsub_cluster.coordinator.server import AGAIN
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from tests.support.collaborators import with_only


class Incarnations:
    """Replaces `Coordinator`: records the living instances and acts on them at chosen moments."""

    def __init__(
        self, monkeypatch: pytest.MonkeyPatch, at: dict[str, Callable[[], None]], again: int
    ) -> None:
        self.living: list[weakref.ref[Any]] = []
        self.overlaps = 0
        self.began_stopped = False
        self.signal: Callable[[], None] = lambda: None
        outer = self

        class Run:
            def __init__(self, config: ClusterConfig, *_: object) -> None:
                outer.overlaps += sum(run() is not None for run in outer.living)
                outer.living.append(weakref.ref(self))
                self.itself = self  # a reference cycle, as in a real coordinator
                self.is_stopped, self.was_ready = False, True
                pools = SimpleNamespace(pool=SimpleNamespace(shards=3, replica_count=2))
                self.parts = SimpleNamespace(scheduler=SimpleNamespace(pool_manager=pools))
                at.get(f"made {len(outer.living)}", lambda: None)()

            def stop(self) -> None:
                self.is_stopped = True

            def run(self) -> int:
                outer.began_stopped = self.is_stopped
                at.get(f"run {len(outer.living)}", lambda: None)()
                return 0 if self.is_stopped or len(outer.living) > again else AGAIN

        def on_stop(stop: Callable[[], None]) -> None:
            outer.signal = stop

        monkeypatch.setattr(lifecycle, "Coordinator", Run)
        monkeypatch.setattr(lifecycle, "on_stop", on_stop)
        monkeypatch.setattr(lifecycle, "set_time_slice", lambda _: True)


def test_old_coordinator_is_freed_before_the_next_starts(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    incarnations = Incarnations(monkeypatch, {}, again=3)
    assert lifecycle.run_coordinator(ClusterConfig(tmp_path)) == 0
    assert len(incarnations.living) == 4 and not incarnations.overlaps


@pytest.mark.parametrize(("moment", "run_count"), [("made 1", 1), ("run 1", 1), ("made 2", 2), ("run 2", 2)])
def test_a_signal_ends_the_process_at_any_moment(
    moment: str, run_count: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Also during construction, when there is no coordinator to stop yet."""
    at: dict[str, Callable[[], None]] = {}
    incarnations = Incarnations(monkeypatch, at, again=5)
    at[moment] = lambda: incarnations.signal()
    assert lifecycle.run_coordinator(ClusterConfig(tmp_path)) == 0
    assert len(incarnations.living) == run_count
    assert incarnations.began_stopped == moment.startswith("made"), "it would serve until the next signal"


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (SegmentError("no room", remedy="Make /dev/shm larger"), "Make /dev/shm larger"),
        (LimitError("too many"), "Start with limits"),
    ],
)
def test_start_without_enough_space_names_the_limit(
    error: PubSubError, remedy: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def take_over(*_: object) -> None:
        raise error

    end = SimpleNamespace(version=1)
    store = SimpleNamespace(lineage="a" * 32, stored_schema=lambda: None, end=end)
    resources = SimpleNamespace(data_dir=tmp_path)
    registry: Any = SimpleNamespace(take_over=take_over)
    maintenance = with_only(
        MaintenanceService,
        config=ClusterConfig(tmp_path),
        store=store,
        resources=resources,
        registry=registry,
        given_schema=EMPTY_SCHEMA,
        jobs={},
    )

    class Newest:
        def __init__(self, *_: object) -> None: ...
        def __enter__(self) -> object:
            return object()

        def __exit__(self, *_: object) -> None: ...

    monkeypatch.setattr("pubsub_cluster.coordinator.maintenance.jobs.newest_snapshot", Newest)
    with pytest.raises(StartError) as caught:
        maintenance.recover(lambda: True)
    assert caught.value.remedy.startswith(remedy)
