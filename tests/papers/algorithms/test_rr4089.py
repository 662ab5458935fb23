"""RR-4089's matchers: cores against brute force, kernels against references, clustering invariants."""

import itertools
from typing import Any

import numba
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.papers.common.matching.conjunctions import brute_force
from pubsub_cluster.papers.rr4089.algorithms import check_kernels, paced
from pubsub_cluster.papers.rr4089.algorithms.clusters import Clusters
from pubsub_cluster.papers.rr4089.algorithms.cost import COSTS, Costs
from pubsub_cluster.papers.rr4089.algorithms.counting import Counting
from pubsub_cluster.papers.rr4089.algorithms.counting_kernels import HITS
from pubsub_cluster.papers.rr4089.algorithms.dynamic import Dynamic, Thresholds
from pubsub_cluster.papers.rr4089.algorithms.maintained import MatcherStore, attributes_of
from pubsub_cluster.papers.rr4089.algorithms.plain_candidates import candidates_of
from pubsub_cluster.papers.rr4089.algorithms.propagation import Propagation
from pubsub_cluster.papers.rr4089.algorithms.schemas import Schemas
from pubsub_cluster.papers.rr4089.algorithms.static import Static
from pubsub_cluster.papers.rr4089.experiments import choice, loads
from pubsub_cluster.papers.rr4089.workloads import FixedAndFree, w0
from pubsub_cluster.tuner.planner.clustering import Clustering
from pubsub_cluster.tuner.planner.dynamic import DynamicClustering
from tests.papers.algorithms.references import rr4089 as reference
from tests.support.core_cases import catalogues, check_core, conjunctions_of, rows
from tests.support.scale import scaled

CHEAP = Costs(retrieving=0.0, hashing=0.01, per_attribute=0.001)
EAGER = Thresholds(margin_max=0.05, benefit_min=1.0, power_min=1.0)
CORES = {
    "counting": Counting,
    "propagation": Propagation,
    "propagation-prefetch": lambda: Propagation(3),
    "static": lambda: Static(CHEAP),
    "dynamic": lambda: Dynamic(EAGER),
}


@pytest.mark.parametrize("name", CORES)
@settings(max_examples=scaled(100))
@given(catalogue=catalogues(), values=rows(), data=st.data())
def test_cores_agree_with_brute_force(name: str, catalogue: Any, values: Any, data: st.DataObject) -> None:
    check_core(CORES[name], catalogue, values, data)


def conjunctions(catalogue: Any) -> Any:
    return conjunctions_of([(owner, one) for owner, mine in enumerate(catalogue) for one in mine])


@st.composite
def clusterings(draw: st.DrawFn) -> Clusters:
    """Subscriptions clustered under skewed statistics, with tables created during insertion."""
    clusters = Clusters(draw(st.sampled_from([0.0, 0.3])))
    catalogue = draw(catalogues(attributes=5, constants=st.integers(0, 2).map(float)))
    numbers = clusters.build(conjunctions(catalogue))
    if draw(st.booleans()):
        clusters.observe(draw(rows(5, st.integers(0, 2).map(float))))
    schemas = [one for width in (1, 2, 3) for one in itertools.combinations(range(5), width)]
    for chosen in draw(st.lists(st.sampled_from(schemas), max_size=4, unique=True)):
        if max(chosen) < len(clusters.held.mine):
            clusters.put(numbers[: draw(st.integers(0, len(numbers)))])
            clusters.add_table(chosen)
    clusters.put(numbers)
    return clusters


@settings(max_examples=scaled(200))
@given(clusters=clusterings(), event=rows(5, st.integers(0, 2).map(float)), data=st.data())
def test_each_subscription_is_in_its_cheapest_cluster_once(
    clusters: Clusters, event: Any, data: st.DataObject
) -> None:
    """Equalities come first (RR-15) and candidates are marked (RR-36), also after removals."""
    bound = clusters.store.bound
    parts = [equalities_and_others(clusters, number) for number in range(bound)]
    gone = data.draw(st.lists(st.integers(0, bound - 1), unique=True) if bound else st.just([]), label="gone")
    # A removal changes the estimated selectivities but moves nothing: judge by those at placement.
    nu = clusters.held.nu.copy()
    clusters.remove(np.array(gone, np.int32))
    held = clusters.held._replace(nu=nu)
    found = reference.places(held)
    assert sorted(found) == [number for number in range(clusters.store.bound) if number not in gone]
    for number, (access, left) in found.items():
        equal, others = parts[number]
        assert set(access) <= set(equal) and left == [one for one in equal if one not in access] + others
        cost = reference.cost_of(held, number, access, clusters.weight)
        assert cost == pytest.approx(reference.least_cost(held, number, clusters.weight), rel=1e-6)
    for row in event:
        satisfied = clusters.store.predicates.satisfied(row)
        size = len(held.attribute)
        work = (
            np.zeros(size, np.uint8),
            np.full(len(held.mine), -1, np.int32),
            np.zeros(size + len(held.live) + 1, np.int32),
            np.zeros((len(held.live), 2), np.int64),
        )
        count = list_candidates(held, satisfied, work, np.zeros(4, np.int64))
        accesses = set(work[2][:count].tolist())
        assert len(accesses) == count and accesses == set(candidates_of(held, satisfied))


@numba.njit
def list_candidates(held, predicates, work, counters):
    return check_kernels.candidates_of(held, predicates, (0, predicates.shape[0]), work, counters)


def equalities_and_others(clusters: Clusters, number: int) -> tuple[list[int], list[int]]:
    parts = clusters.store.parts.of(number).tolist()
    equal = reference.equalities_of(clusters.held, number)
    return equal, [one for one in parts if one not in equal]


@settings(max_examples=scaled(200))
@given(clusters=clusterings())
def test_schema_sums_agree_with_the_reference(clusters: Clusters) -> None:
    """The sums return to zero after removal, and count as movers the subscriptions that gain."""
    everybody = np.arange(clusters.store.bound, dtype=np.int32)
    schemas = Schemas(clusters)
    schemas.weigh(everybody, 1)
    masks, sums = schemas.sums()
    plain = reference.weigh(clusters.held, everybody, clusters.weight)
    mine = {clusters.schema_of(int(mask)): tuple(row) for mask, row in zip(masks, sums, strict=True)}
    assert mine.keys() == plain.keys()
    for schema, (gain, movers, saved) in plain.items():
        assert mine[schema] == pytest.approx((gain, movers, saved), rel=1e-6)
        assert len(schemas.movers_to(clusters.name_table(schema), everybody)) == movers
    store = MatcherStore(clusters)
    if not clusters.weight:
        assert store.best(everybody).nu == pytest.approx(store.nu_of(everybody))
    schemas.weigh(everybody, -1)
    assert len(schemas.sums()[0]) == 0


@given(
    rest=st.integers(0, 12),
    size=st.integers(0, 70),
    columns=st.integers(0, 3),
    share=st.sampled_from([0.1, 0.5, 0.95, 1.0]),
    seed=st.integers(0, 99),
)
def test_all_check_kernels_find_the_same_rows(
    rest: int, size: int, columns: int, share: float, seed: int
) -> None:
    """Specialised and generic kernels, columns and rows, blocks and remainder; also the reads per column."""
    random = np.random.default_rng(seed)
    stride, start = size + int(random.integers(0, 5)), int(random.integers(0, 9))
    flags = (random.random(50) < share).astype(np.uint8)
    words = random.integers(0, 50, start + (rest + 1) * stride + 1).astype(np.int32)
    cluster = (start, stride, size)
    expected = reference.check_cluster(words, flags, cluster, rest)
    for is_special in (True, False):
        found = np.zeros(size, np.int64)
        count = check_kernels.check_cluster(words, flags, cluster, rest, columns, found, is_special)
        assert found[:count].tolist() == expected
    lines = [words[start + line * stride :][:size] for line in range(rest + 1)]
    flat = np.stack(lines, axis=1).reshape(-1).copy()
    found = np.zeros(size, np.int64)
    assert found[: check_kernels.check_rows(flat, flags, size, rest, found)].tolist() == expected
    reads = np.zeros((2, max(rest, 1)), np.int64)
    check_kernels.count_reads(words, flags, cluster, rest, reads)
    holds = np.ones(size, np.bool_)
    for column in range(rest):
        assert reads[0, column] == holds.sum()
        at = np.flatnonzero(holds) + start + column * stride
        assert reads[1, column] == len(np.unique(at // check_kernels.UNFOLD))
        holds &= flags[lines[column]] != 0


@settings(max_examples=scaled(50))
@given(catalogue=catalogues(), values=rows(), hits=st.booleans())
def test_counting_adds_a_hit_per_satisfied_predicate(catalogue: Any, values: Any, hits: bool) -> None:
    """Also when capacity runs out."""
    core = Counting()
    core.build(conjunctions(catalogue))
    core._out = (np.zeros(1, np.int64), np.zeros(1, np.int64))
    event, owner = core.match(values)
    pairs = sorted(set(zip(event.tolist(), owner.tolist(), strict=True)))
    expected = brute_force(conjunctions(catalogue), values)
    assert pairs == list(zip(*(part.tolist() for part in expected), strict=True))
    satisfied = [core.store.predicates.satisfied(row) for row in values]
    added = sum(len(core.subscribed.of(one)) for numbers in satisfied for one in numbers.tolist())
    assert core.counters[HITS] >= added and not core._hits.any()


@pytest.mark.parametrize("name", ["propagation-prefetch", "dynamic"])
def test_buffers_grow_during_matching(name: str) -> None:
    """The buffers of matches, satisfied predicates and clusters all grow while in use."""
    core = CORES[name]()
    made = choice.w0_like(1)
    core.insert(loads.part_of(made, 0, 1_500))
    core._out = (np.zeros(2, np.int64), np.zeros(2, np.int64))
    core._satisfied = np.zeros(1, np.int32)
    events = loads.rows_of(made, 60)
    event, _ = core.match(events)
    assert len(event) == loads.brute_force_count(made, 1_500, events) > 100


def test_static_clustering_creates_tables_that_pay_off_and_fit() -> None:
    """No table is too expensive or exceeds the space; the best is created first."""
    made = loads.part_of(w0(20_000), 0, 20_000)
    cores = [Static(), Static(Costs(hashing=1e9)), Static(space_max=0.0)]
    for core in cores:
        core.build(made)
    assert (
        cores[0].clusters.tables[0] == (0, 1)
        and not cores[1].clusters.tables
        and not cores[2].clusters.tables
    )


def test_dynamic_clustering_creates_and_removes_tables() -> None:
    """A table is created when its power suffices, and removed when its benefit falls too low."""
    made = w0(3_000)
    core = Dynamic(Thresholds(0.01, 500.0, 2_000.0))
    core.insert(loads.part_of(made, 0, 1_999))
    assert not core.clusters.tables and len(core.candidates)
    core.insert(loads.part_of(made, 1_999, 2_001))
    core.maintain()
    assert core.clusters.tables == core.done.created == [(0, 1)]
    core.remove(np.arange(1_501, dtype=np.int32))
    assert core.clusters.tables == [(0, 1)] and not core.done.removed
    core.remove(np.arange(1_501, 1_502, dtype=np.int32))
    core.maintain()
    assert not core.clusters.tables and core.done.removed == [(0, 1)]
    events = loads.rows_of(made, 50)
    everything = loads.part_of(made, 1_502, 2_001)
    event, owner = core.match(events)
    expected = brute_force(everything, events)
    assert sorted(zip(event.tolist(), owner.tolist(), strict=True)) == list(
        zip(*map(list, expected), strict=True)
    )


def test_table_removals_are_spread_over_rounds_and_lose_no_match(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paced, "MOVES_PER_ROUND", 100)
    made, tables = choice.w0_like(1), [(0, 1), (0, 1, 2)]
    events = loads.rows_of(made, 60)
    core = Dynamic(Thresholds(1e9, 0.0, 1e9))
    core.adopt(tables)
    core.insert(loads.part_of(made, 0, 1_000))
    core.thresholds = Thresholds(1e9, 1e9, 1e9)
    core.maintain()
    assert core.done.moved == 100 and core.clusters.draining is not None
    for count in range(1_001, 1_021):
        moved = core.done.moved
        core.insert(loads.part_of(made, count - 1, count))
        assert core.done.moved - moved <= 100
        assert len(core.match(events)[0]) == loads.brute_force_count(made, count, events) > 0
    assert not core.clusters.tables and sorted(core.done.removed) == tables
    assert not core.maintenance.is_budget_spent


@settings(max_examples=scaled(15))
@given(seed=st.integers(0, 999))
def test_candidate_table_powers_agree_with_the_reference(seed: int) -> None:
    """After any changes, the sums by schema cover exactly the members of candidate clusters."""
    core = Dynamic(Thresholds(0.05, 2.0, 6.0))
    random = np.random.default_rng(seed)
    made = choice.w0_like(seed)
    for begin in range(0, 400, 100):
        core.insert(loads.part_of(made, begin, begin + 100))
        living = np.flatnonzero(core.store.owner[: core.store.bound] >= 0).astype(np.int32)
        core.remove(random.choice(living, 30, replace=False))
        if random.random() < 0.5:
            core.observe(np.floor(random.random((40, 8)) ** 2 * 5) + 1)
        masks, sums = core._schemas.sums()
        mine = {core.clusters.schema_of(int(mask)): row[1:] for mask, row in zip(masks, sums, strict=True)}
        members = core.clusters.members(core.candidates)
        plain = reference.weigh(core.clusters.held, members, 0.0)
        assert {schema: tuple(row) for schema, row in mine.items()} == {
            s: one[1:] for s, one in plain.items()
        }


def test_the_matcher_and_the_tuner_create_the_same_tables() -> None:
    count, attributes, domain = 20_000, 8, 6
    workload = FixedAndFree("small", count, 1, attributes=attributes, domain=domain, fixed="=", free=2)
    core = Dynamic()
    core.build(loads.part_of(workload, 0, count))
    way = 2 * np.repeat(np.arange(attributes, dtype=np.int32), domain)
    clustering = Clustering(way, np.full(len(way), 1 / domain), np.ones(attributes))
    tuner = DynamicClustering(clustering, COSTS.constants())
    attribute, constant = workload.predicates(0, count)
    atoms = (attribute * domain + constant - 1).reshape(-1)
    tuner.insert(3 * np.arange(count + 1), atoms, np.full(count, 3, np.int32))
    created = [attributes_of(decision.ways) for decision in tuner.maintain()]
    assert len(created) > 3 and core.done.created == created


def test_a_few_deletions_do_not_scan_the_candidate_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    core = Dynamic()
    core.build(loads.part_of(w0(3_200), 0, 3_200))
    scans, sums = [], core._schemas.sums
    monkeypatch.setattr(core._schemas, "sums", lambda: scans.append(1) or sums())
    core.remove(np.arange(50, dtype=np.int32))
    assert not scans
    core.remove(np.arange(50, 100, dtype=np.int32))
    assert scans


@pytest.mark.parametrize("make", [Counting, Propagation])
def test_used_bytes_do_not_depend_on_spare_capacity(make: type[Counting | Propagation]) -> None:
    built, grown = make(), make()
    built.build(loads.part_of(w0(3_000), 0, 3_000))
    grown.insert(loads.part_of(w0(3_000), 0, 3_000))
    assert built.bytes_in_all != grown.bytes_in_all
    assert built.used_bytes.entries == grown.used_bytes.entries > 3_000 * 5 * 4
    assert built.used_bytes.updates == grown.used_bytes.updates
