"""Tables maintained across generations: layouts of a changing catalogue agree with brute force."""

import functools
import itertools
import threading
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from pubsub_cluster.papers.common.workloads.rules import Events
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.index.layout import LayoutArrays
from pubsub_cluster.tuner import process
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.messages import CREATED, REMOVED, BuildFailed, BuildLayout, Measured, Thresholds
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.planner import live as live_module
from pubsub_cluster.tuner.planner.dynamic import Decision, DynamicClustering
from pubsub_cluster.tuner.planner.live import LiveTables, _Atoms, _merge_if_stable, decision_record
from pubsub_cluster.tuner.planner.reparation import Reparation
from pubsub_cluster.tuner.report import describe_tables
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from tests.support.changing_workload import CONSTANTS, SIZE, STEP, WORKLOAD, Changing, sample_of
from tests.support.matching_cases import raw_batch

MEASURED = {"is_done": lambda: True, "result": lambda: DEFAULT_CONSTANTS}


def check_moved(layout: LayoutArrays, decision: Decision) -> None:
    """Check that subscriptions moved to a new table are in the layout's table of the same attributes."""
    schemas = [
        tuple(layout.attribute_catalogue[layout.part_code[first:stop] >> 1].tolist())
        for first, stop in itertools.pairwise(layout.table_part.tolist())
    ]
    table = schemas.index(tuple(way >> 1 for way in decision.ways))
    assert layout.table_entries[table] > len(decision.moved) / 2


def check_sums(dynamic: DynamicClustering) -> None:
    """Compare incrementally maintained sums with fresh ones: a removal must undo its insertion."""
    kept, fresh = dynamic._reparation, Reparation(dynamic.clustering)
    fresh.add(dynamic.clustering.members(dynamic.to_repair))
    size = max(len(kept.power), len(fresh.power))
    for name in ("power", "mover_count", "checked", "saved"):
        columns = (getattr(sums, name) for sums in (kept, fresh))
        first, second = (np.append(column, np.zeros(size - len(column))) for column in columns)
        assert first == pytest.approx(second, abs=1e-9), name


@pytest.mark.long
def test_tables_follow_changes_and_every_layout_matches_correctly() -> None:
    changing, live = Changing(3 * SIZE), LiveTables()
    sample = sample_of(WORKLOAD.events(400, False))
    kinds, first = [], 0
    for turn in range(2 * SIZE // STEP + 2):
        if turn:
            changing.change(STEP)
        layout = build_layout(
            changing.catalogue,
            changing.writer.counts(),
            changing.version,
            sample,
            1,
            configuration=live.configure,
            constants=CONSTANTS,
        )
        assert bool(live.reason) == (turn == 0)
        first = first or len(layout.table_mode)
        kinds += [decision.kind for decision in live.decisions]
        for decision in live.decisions:
            record = decision_record(decision, changing.catalogue.attribute_name)
            assert all(name.startswith("a") for name in record["attributes"]) and record["moved"] >= 0
            if decision.kind == CREATED and decision is live.decisions[-1]:
                check_moved(layout, decision)
        clustering = live._dynamic.clustering if live._dynamic else None
        if live._dynamic is not None:
            check_sums(live._dynamic)
        assert (clustering is None) == (turn == 0) and (clustering is None or len(clustering.numbers) == SIZE)
        events = WORKLOAD.events(3, False, first=turn).value
        events[0, :] = WORKLOAD.predicates(changing.inserted, changing.inserted + 1)[1][0, 0]
        changing.check(layout, Events(WORKLOAD.domains, events))
    assert first > 0 and CREATED in kinds and REMOVED in kinds
    assert clustering is not None
    attributes = {way >> 1 for table in clustering.tables for way in clustering.ways(table)}
    names = {changing.catalogue.attribute_name(attribute) for attribute in attributes}
    assert names <= {f"a{number}" for number in range(16, 32)}, "the tables of the beginning are gone"


def atoms_with(nu: list[float], present: list[float], used: list[bool] | None = None) -> _Atoms:
    """Return atoms with these probabilities; 0 marks an absent atom."""
    chance = np.array(nu)
    way = np.where(chance > 0.0, np.arange(len(nu)) * 2, -1).astype(np.int32)
    is_used = np.array(used or [True] * len(present))
    return _Atoms(chance > 0.0, way, np.where(chance > 0.0, chance, 1.0), is_used, np.array(present))


def test_sampling_noise_does_not_count_as_drift() -> None:
    before = atoms_with([0.1, 0.2, 0.0], [0.9, 0.5])
    near = atoms_with([0.11, 0.19, 0.3, 0.4], [0.91, 0.5, 0.7])
    known = _merge_if_stable(before, near, 1_000)
    assert known is not None and known.nu.tolist() == [0.1, 0.2, 0.3, 0.4]
    assert known.present.tolist() == [0.9, 0.5, 0.7]
    assert _merge_if_stable(before, near, 1_000_000) is None, "the larger sample takes precedence"
    assert _merge_if_stable(before, atoms_with([0.1, 0.2, 0.0], [0.5, 0.5]), 1_000) is None


def test_unused_atoms_stay_known() -> None:
    before = atoms_with([0.1, 0.2], [0.9, 0.5])
    gone = atoms_with([0.1, 0.0], [0.9, 1.0], [True, False])
    known = _merge_if_stable(before, gone, 1_000)
    assert known is not None and known.nu.tolist() == [0.1, 0.2] and known.way.tolist() == [0, 2]
    assert known.present.tolist() == [0.9, 0.5]
    again = _merge_if_stable(known, atoms_with([0.1, 0.9], [0.9, 0.5]), 1_000)
    assert again is None, "it comes back with another probability"


@pytest.mark.long
def test_greedy_replans_when_most_clauses_are_new() -> None:
    changing, live = Changing(2 * SIZE), LiveTables()
    sample = sample_of(WORKLOAD.events(400, False))

    def build() -> None:
        build_layout(
            changing.catalogue, changing.writer.counts(), changing.version, sample, 1,
            configuration=live.configure, constants=CONSTANTS,
        )  # fmt: skip

    build()
    assert live.reason == "no tables to start from"
    changing.change(SIZE // 10)
    build()
    assert live.reason == ""
    changing.change(2 * SIZE // 3)
    build()
    assert live.reason == "most clauses are new" and live.decisions == []


class Builds:
    """Successive layouts of a changing catalogue, built from live tables."""

    def __init__(self, live: LiveTables) -> None:
        self.live, self.changing = live, Changing(2 * SIZE)
        self.sample = sample_of(WORKLOAD.events(400, False))

    def next(self) -> set[tuple[str, ...]]:
        """Build the next layout; return its tables by the names of their attributes."""
        changing, live = self.changing, self.live
        layout = build_layout(
            changing.catalogue, changing.writer.counts(), changing.version, self.sample, 1,
            configuration=live.configure, constants=CONSTANTS,
        )  # fmt: skip
        changing.check(layout, WORKLOAD.events(3, False))
        found = describe_tables(layout, changing.catalogue.attribute_name)
        return {tuple(sorted(table["attributes"])) for table in found}


@pytest.mark.long
def test_untracked_tables_stay_until_many_clauses_are_new(monkeypatch: pytest.MonkeyPatch) -> None:
    """As with cells, or with more than two million clauses."""
    monkeypatch.setattr(live_module, "CLAUSES_MAX", SIZE // 2)
    builds = Builds(LiveTables())
    live = builds.live
    tables = builds.next()
    assert live.reason == "no tables to start from" and tables
    for _ in range(2):
        builds.changing.change(SIZE // 25)
        assert builds.next() == tables and live.reason == "" and live._dynamic is None
    builds.changing.change(SIZE // 25)
    builds.next()
    assert live.reason == "many clauses are new", "together they are"
    builds.next()
    assert live.reason == ""
    builds.sample = sample_of(Events(WORKLOAD.domains, np.ones((400, len(WORKLOAD.domains)), np.int32)))
    builds.next()
    assert live.reason == "events have changed"
    builds.sample = sample_of(*(WORKLOAD.events(400, False, first=first) for first in range(0, 4_000, 400)))
    builds.next()
    assert live.reason == "the sample of events is much better"


@pytest.mark.long
def test_untracked_tables_are_chosen_anew_on_request_and_say_why_they_are_untracked(monkeypatch):
    monkeypatch.setattr(live_module, "CLAUSES_MAX", 1_000)
    builds = Builds(live := LiveTables())
    builds.next()
    live.configure = functools.partial(live.configure, is_asked=True)
    builds.next()
    assert (live.reason, live.choice.why_unfollowed) == ("asked for", "there are over 1,000 clauses")


@pytest.mark.long
@pytest.mark.parametrize("name", ["b_min", "rp_min"])
def test_the_greedy_choice_obeys_a_threshold(name):
    free, bound = Builds(LiveTables()), Builds(LiveTables())
    bound.live.thresholds = Thresholds(**{name: SIZE + 1})
    assert free.next() and not bound.next() and not bound.next()


@pytest.mark.long
def test_a_drift_replans_tables_unless_they_are_frozen():
    builds, fresh = Builds(LiveTables()), Builds(LiveTables())
    live, before = builds.live, builds.next()
    live.configure = functools.partial(live.configure, has_drifted=True)
    builds.sample = fresh.sample = sample_of(WORKLOAD.events(400, True))
    live.frozen = live.choice.tables
    assert builds.next() == before and live.reason == ""
    live.frozen = None
    assert builds.next() == fresh.next() and live.reason == "events have changed"


@pytest.mark.long
def test_tables_outlive_an_epoch() -> None:
    """An epoch renumbers everything, but the tables keep their attribute names."""
    before = Builds(LiveTables())
    before.next()
    before.changing.change(SIZE // 25)
    tables = before.next()
    assert before.live._dynamic is not None and before.live.choice is not None
    after = Builds(LiveTables(before.live.choice))
    assert after.next() == tables and after.live.reason == "" and after.live._dynamic is not None
    after.changing.change(SIZE // 25)
    after.next()
    assert after.live.reason == "" and after.live._dynamic is not None
    clause_count = before.changing.writer.counts().clauses
    same = Builds(before.live.after_epoch(clause_count))
    assert same.next() == tables and same.live.reason == ""
    other = Builds(before.live.after_epoch(clause_count + SIZE))
    other.next()
    assert other.live.reason == "most clauses are new", "an epoch has as many, but they are others"
    late = Builds(LiveTables(before.live.choice))
    late.sample = sample_of(*(WORKLOAD.events(400, False, first=first) for first in range(0, 4_000, 400)))
    late.next()
    assert late.live.reason == "the sample of events is much better"


def test_an_empty_catalogue_has_no_tables() -> None:
    writer, live = CatalogueWriter.in_memory(10), LiveTables()
    reader = CatalogueReader.of(writer)
    sample = EventSample()
    sample.add(raw_batch([{"a": (1,)}]))
    layout = build_layout(reader, writer.counts(), 1, sample, 1, configuration=live.configure)
    assert len(layout.table_mode) == 0 and np.all(layout.partition_cost == 0)


def test_failed_build_leaves_consistent_state(monkeypatch: pytest.MonkeyPatch) -> None:
    """An error while applying changes must not recur in every generation."""
    loop = process.TunerLoop("inproc://nobody")
    messages: list[Any] = []
    monkeypatch.setattr(loop, "_send", messages.append)

    def failing(*_: Any, **__: Any) -> None:
        raise IndexError("half of it was done")

    monkeypatch.setattr(process, "build_layout", failing)
    monkeypatch.setattr(loop, "_source", lambda *_: (SimpleNamespace(remembering=lambda: None), NO_COUNTS))
    before = LiveTables()
    parts = {
        "live": before,
        "sample_for": lambda *_: None,
        "setup": SimpleNamespace(partition_count=1),
    }
    for name, part in parts.items():
        monkeypatch.setattr(loop, f"_{name}", part, raising=False)  # what `TunerSetup` would make
    loop._build(BuildLayout(3, tuple(NO_COUNTS), 1, "catalogue"))
    loop._context.destroy(linger=0)
    (reported,) = messages
    assert isinstance(reported, BuildFailed) and "half of it was done" in str(reported.error)
    assert loop._live is not before


def test_constants_are_not_measured_from_a_low_priority_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    """A process started by such a thread inherits its priority, and the kernel ends it with the thread."""
    loop = process.TunerLoop("inproc://nobody")
    threads: list[int] = []

    class Measuring:
        def __init__(self) -> None:
            threads.append(threading.get_ident())

        def is_done(self, _wait_s: float) -> bool:
            return True

        def result(self) -> CostConstants:
            return DEFAULT_CONSTANTS

    monkeypatch.setattr(process, "Measurement", Measuring)
    monkeypatch.setattr(loop, "_send", lambda _: None)
    monkeypatch.setattr(loop, "_build", lambda _: threads.append(threading.get_ident()))
    counts = NO_COUNTS._replace(clauses=process.MEASURED_FROM_CLAUSES)
    loop._handle(BuildLayout(3, tuple(counts), 1, "catalogue", can_wait=True))
    loop._context.destroy(linger=0)
    assert loop._constants == DEFAULT_CONSTANTS
    assert threads[0] == threading.get_ident() != threads[1]


def test_constants_are_measured_once_there_are_enough_subscriptions(monkeypatch: pytest.MonkeyPatch) -> None:
    loop = process.TunerLoop("inproc://nobody")
    reported: list[Any] = []
    monkeypatch.setattr(process, "Measurement", lambda: SimpleNamespace(**MEASURED))
    monkeypatch.setattr(loop, "_send", reported.append)
    monkeypatch.setattr(loop, "_build", lambda _: None)
    loop._measure_at_s = 0.0
    for clauses, is_measured in (
        (process.MEASURE_FROM_CLAUSES - 1, False),
        (process.MEASURE_FROM_CLAUSES, True),
        (1, True),
    ):
        loop._handle(BuildLayout(3, tuple(NO_COUNTS._replace(clauses=clauses)), 1, "catalogue"))
        for _ in range(2):  # started on one call and finished on the next
            loop._measure()
        assert (loop._constants is not None) == is_measured
    loop._context.destroy(linger=0)
    assert reported == [Measured(DEFAULT_CONSTANTS._asdict())]
