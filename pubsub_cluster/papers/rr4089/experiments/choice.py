"""RR-4089 sections 3 and 4: the quality of the greedy choice, the metrics and maintenance."""

import itertools
import math
from functools import partial
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.papers.common.experiments.fits import straight_line
from pubsub_cluster.papers.common.experiments.outcome import Verdict, decided, with_correction
from pubsub_cluster.papers.common.matching.conjunctions import Comparison, Conjunctions
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.rounds import in_rounds, typical
from pubsub_cluster.papers.common.workloads.mixed import ads
from pubsub_cluster.papers.rr4089.algorithms import cluster_kernels as ck
from pubsub_cluster.papers.rr4089.algorithms.cost import COSTS, Costs
from pubsub_cluster.papers.rr4089.algorithms.dynamic import Dynamic, Thresholds
from pubsub_cluster.papers.rr4089.algorithms.maintained import MatcherSums
from pubsub_cluster.papers.rr4089.algorithms.paced import PacedMaintenance
from pubsub_cluster.papers.rr4089.algorithms.propagation import Propagation
from pubsub_cluster.papers.rr4089.algorithms.schema_kernels import GAIN, MOVERS
from pubsub_cluster.papers.rr4089.algorithms.schemas import Schemas
from pubsub_cluster.papers.rr4089.algorithms.static import Static
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered
from pubsub_cluster.papers.rr4089.drift_workloads import drift_schema
from pubsub_cluster.papers.rr4089.experiments import loads
from pubsub_cluster.papers.rr4089.experiments.example import small_catalogue
from pubsub_cluster.papers.rr4089.workloads import w0
from pubsub_cluster.tuner.model.configuration import Bools
from pubsub_cluster.tuner.planner.clustering import Placements
from pubsub_cluster.tuner.planner.dynamic import Decision

NEVER = COSTS._replace(hashing=1e300)
"""Costs at which no table pays."""
CHEAP = Costs(retrieving=0.0, hashing=0.5, per_attribute=0.1)
"""Costs at which tables pay for few subscriptions."""
CLOSED = Thresholds(math.inf, 0.0, math.inf)


def matching_cost(core: Clustered, costs: Costs) -> float:
    """Return the cost of matching an event (section 3.1.1), of tables of several attributes and of checks."""
    held = core.clusters.held
    rows = np.arange(held.counts[ck.CLUSTERS], dtype=np.int32)
    checking = 1.0 + costs.predicate * held.clusters[rows, ck.REST]
    checks = float((Schemas(core.clusters).margins(rows) * checking).sum())
    return checks + sum(costs.table(len(one)) for one in core.clusters.tables)


def maximal_cost(core: Clustered, costs: Costs) -> float:
    """Return the cost with all equalities of each subscription as its access predicate."""
    held, store = core.clusters.held, core.store
    checks, schemas = 0.0, set()
    for number in range(store.bound):
        parts = store.parts.of(number)
        mine = parts[held.comparison[parts] == Comparison.EQ]
        checks += float(np.prod(held.nu[mine])) * (1.0 + costs.predicate * (len(parts) - len(mine)))
        if len(mine) > 1:
            schemas.add(tuple(sorted(held.attribute[mine].tolist())))
    return checks + sum(costs.table(len(one)) for one in schemas)


def ads_equalities(count: int) -> Conjunctions:
    """Return the equalities and the ranges of ADS; sets are left out."""
    rules = ads(count).rules()
    is_set = np.diff(rules.member_start) > 0
    owner = np.repeat(np.arange(rules.size), np.diff(rules.start))
    is_kept = ~is_set[rules.literal]
    literal, owner = rules.literal[is_kept], owner[is_kept]
    is_point = rules.lo[literal] == rules.hi[literal]
    comparison = np.where(is_point, Comparison.EQ, Comparison.GE).astype(np.int8)
    stops = np.searchsorted(owner, np.arange(rules.size + 1)).astype(np.int64)
    return Conjunctions(
        np.arange(rules.size, dtype=np.int64),
        stops,
        rules.attribute[literal],
        comparison,
        rules.lo[literal].astype(np.float64),
    )


def best_cost(catalogue: Conjunctions, tables: Any, costs: Costs) -> float:
    """Return the cost of the best instance with some tables (section 3.2.1)."""
    core = Static(NEVER._replace(predicate=costs.predicate))
    for table in tables:
        core.clusters.add_table(table)
    core.clusters.put(core.clusters.build(catalogue))
    return matching_cost(core, costs)


def two_triples() -> float:
    """Return the greedy cost over that of all equalities, for subscriptions on ABC and on ABD.

    The table on AB serves both kinds, and beside it neither triple is worth a table, although the two
    together would be cheaper.
    """
    count, core = 5_000, Static(COSTS)
    attribute = np.tile(np.array([0, 1, 2, 0, 1, 3], np.int32), count // 2)
    constant = np.random.default_rng(1).integers(0, 5, 3 * count).astype(np.float64)
    equalities = np.full(3 * count, Comparison.EQ, np.int8)
    core.build(Conjunctions(np.arange(count), 3 * np.arange(count + 1), attribute, equalities, constant))
    return matching_cost(core, COSTS) / maximal_cost(core, COSTS)


def greedy(size: int) -> list[Verdict]:
    """RR-44, RR-45."""
    shown, is_optimum = [], True
    catalogues = {
        "W0": (loads.part_of(w0(size), 0, size), COSTS),
        "ADS": (ads_equalities(size // 5), COSTS),
        "example 3.1": (small_catalogue(3), COSTS),
    }
    most_steps = []
    for name, (catalogue, costs) in catalogues.items():
        core, singles = Static(costs), Static(NEVER._replace(predicate=costs.predicate))
        core.build(catalogue)
        singles.build(catalogue)
        costs_of = matching_cost(core, costs), matching_cost(singles, costs), maximal_cost(core, costs)
        again = Schemas(core.clusters)
        again.weigh(np.arange(core.store.bound, dtype=np.int32), 1)
        masks, sums = again.sums()
        gains = [
            float(row[GAIN]) - costs.table(len(core.clusters.schema_of(int(mask))))
            for mask, row in zip(masks, sums, strict=True)
        ]
        small = Static(costs, core.space / 2)
        small.build(catalogue)
        is_optimum &= costs_of[0] <= min(costs_of[1:]) and max(gains, default=0.0) <= 0.0
        is_optimum &= small.space <= max(core.space / 2, singles.space) and not singles.clusters.tables
        groups = schema_count(singles)
        most_steps.append((core.steps, groups))
        shown.append(f"{name} {costs_of[0]:,.0f} <= {costs_of[1]:,.0f}, {costs_of[2]:,.0f}")
    tiny = loads.part_of(w0(60), 0, 60)
    tiny = tiny._replace(
        attribute=tiny.attribute % 3
    )  # few attributes, so that all sets of tables can be tried
    tiny = shortest(tiny)
    schemas = [one for width in (2, 3) for one in itertools.combinations(range(3), width)]
    every = [
        best_cost(tiny, chosen, CHEAP)
        for count in range(len(schemas) + 1)
        for chosen in itertools.combinations(schemas, count)
    ]
    core = Static(CHEAP)
    core.build(tiny)
    beside = matching_cost(core, CHEAP) / min(every)
    sizes, triples = (2, 3, 1), two_triples()
    subsets = [
        [chosen for n in range(k + 1) for chosen in itertools.combinations(range(k), n)] for k in sizes
    ]
    instances = sum(1 for _ in itertools.product(*subsets))
    return [
        decided(
            "RR-44",
            instances == math.prod(2**k for k in sizes) and all(s <= g**2 for s, g in most_steps),
            f"{instances} = 2^6 for subscriptions of 2, 3 and 1 equalities; candidates weighed / #GA^2: "
            + ", ".join(f"{s:,} / {g**2:,}" for s, g in most_steps),
            "more steps than that",
        ),
        with_correction(
            "RR-45",
            is_optimum and triples <= 1,
            is_optimum,
            f"cost of greedy <= singles, maximal: {'; '.join(shown)}; tiny S: {beside:.3f} of the optimum; "
            f"two triples: {triples:.2f} of maximal; ADS without its sets",
        ),
    ]


def shortest(catalogue: Conjunctions) -> Conjunctions:
    """Return the subscriptions with only their first predicate on each attribute."""
    owner = np.repeat(catalogue.owner, np.diff(catalogue.stops))
    pairs = owner * 1_000 + catalogue.attribute
    first = np.sort(np.unique(pairs, return_index=True)[1])
    stops = np.searchsorted(owner[first], np.arange(len(catalogue.owner) + 1)).astype(np.int64)
    return catalogue._replace(
        stops=stops,
        attribute=catalogue.attribute[first],
        comparison=catalogue.comparison[first],
        constant=catalogue.constant[first],
    )


def schema_count(core: Clustered) -> int:
    """Return #GA: the sets of attributes that occur in subscriptions (of at most four)."""
    schemas = Schemas(core.clusters)
    schemas.weigh(np.arange(core.store.bound, dtype=np.int32), 1)
    return len(schemas.sums()[0]) + len(core.clusters.held.mine)


def metrics(size: int) -> Verdict:
    """RR-48: on the clusters of single attributes, and on those of two."""
    worst = []
    is_near = True
    for core in (Propagation(), Dynamic(Thresholds(0.0, 0.0, size / 2))):
        loads.load(core, w0(size), 0, size)
        held = core.clusters.held
        rows = np.arange(held.counts[ck.CLUSTERS], dtype=np.int32)
        rows = rows[held.clusters[rows, ck.COUNT] > 0]
        count = held.clusters[rows, ck.COUNT].astype(np.float64)
        margin = Schemas(core.clusters).margins(rows)
        nu = margin / count
        whole = 35.0**-5
        benefit, exact_benefit = count, (1 - nu) * count
        exact_margin = margin - whole * count
        error = margin / exact_margin - 1
        is_near &= bool(np.all(benefit / exact_benefit - 1 <= nu / (1 - nu) * (1 + 1e-9) + 1e-12))
        is_near &= bool(np.all(margin >= exact_margin) and np.all(error <= whole / (nu - whole) * (1 + 1e-6)))
        worst.append(f"nu {nu.max():.2g}: {benefit[0] / exact_benefit[0] - 1:.2g}, {error.max():.2g}")
    return decided("RR-48", is_near, f"errors of B and BM: {'; '.join(worst)}", "an error is larger")


class Recorder(PacedMaintenance):
    """Counts how often one redistribution moves each subscription."""

    calls, most = 0, 0
    _noted: I8 = np.zeros(0, np.int64)

    def _move(self, numbers: I8, places: Placements) -> tuple[I8, I4, I4]:
        self._noted = np.append(self._noted, numbers)
        return super()._move(numbers, places)

    def redistribute(self, excess: Bools) -> list[Decision]:
        """See `Maintenance`."""
        self._noted = np.zeros(0, np.int64)
        decisions = super().redistribute(excess)
        self.calls += 1
        self.most = max(self.most, int(np.bincount(self._noted).max(initial=0)))
        return decisions


def redistribution(rounds: int) -> Verdict:
    """RR-49: random subscriptions, thresholds and statistics."""
    random = np.random.default_rng(49)
    calls = most = moved = 0
    for seed in range(rounds):
        made = w0_like(seed)
        core = Dynamic(Thresholds(10.0 ** -random.integers(0, 3), 10.0, float(random.integers(1, 300))))
        core.maintenance = recorder = Recorder(core.clusters, MatcherSums(core.clusters))
        for begin in range(0, 1_500, 300):
            core.insert(loads.part_of(made, begin, begin + 300))
            skewed = np.floor(random.random((200, made.attributes)) ** random.uniform(1, 4) * made.domain) + 1
            core.observe(skewed)
        calls, most, moved = calls + recorder.calls, max(most, recorder.most), moved + core.done.moved
    assert most, "redistribution never moved a subscription"
    return decided(
        "RR-49", most <= 1, f"{calls:,} calls, {moved:,} moves, at most {most} of one", "it moves more"
    )


def w0_like(seed: int) -> Any:
    """Return a small W0: eight attributes of five values."""
    return type(w0(1))("small", 1_500, seed, attributes=8, domain=5, fixed="=", free=3)


def moves(size: int) -> list[tuple[int, float]]:
    """RR-50: time the redistribution of clusters of growing size to an existing table."""
    moved = {}

    def move_s(count: int) -> float:
        core = Dynamic(CLOSED)
        loads.load(core, w0(size), 0, count)
        core.clusters.add_table((0, 1))
        everything = core.maintenance.margin() > 0.0
        watch = Stopwatch()
        (decision,) = core.maintenance.redistribute(everything)
        moved[count] = len(decision.moved)
        return watch.cpu_s()

    counts = (size * tenths // 10 for tenths in (1, 2, 4, 6, 8, 10))
    seconds = typical(in_rounds({count: partial(move_s, count) for count in counts}, 3))
    return [(moved[count], one) for count, one in seconds.items()]


def moves_verdict(found: list[tuple[int, float]]) -> Verdict:
    """Decide RR-50 from the counts and seconds of `moves`."""
    linear = straight_line([one[0] for one in found], [one[1] for one in found])[2]
    each = found[-1][1] / max(found[-1][0], 1)
    ours = f"R^2 = {linear:.3f} over {found[0][0]:,} to {found[-1][0]:,} moves, {loads.us(each)} each"
    return decided("RR-50", linear >= 0.9, ours, "larger moves miss the caches more often")


def thresholds(size: int) -> Verdict:
    """RR-51: one at a time, on DRIFT-SCHEMA's first subscriptions."""
    made = drift_schema(size)

    def loaded(one: Thresholds) -> Dynamic:
        core = Dynamic(one)
        for begin in range(0, size, loads.LOADED_AT_ONCE):
            core.insert(loads.part_of(made, begin, min(begin + loads.LOADED_AT_ONCE, size)))
        return core

    # The sweep must pass the largest margin of any cluster, or BMmax never takes effect.
    largest_margin = float(loaded(CLOSED).maintenance.margin().max())
    margins = [round(share * largest_margin, 3) for share in (0.001, 0.1, 0.9, 0.99, 1.1)]
    candidates = [tables_wanted(loaded(Thresholds(one, 0.0, math.inf))) for one in margins]
    powers = [size / 200, size / 60, size / 10, size / 3, 2.0 * size]
    created = [len(loaded(Thresholds(0.001, 0.0, one)).done.created) for one in powers]
    leasts = [0.0, size / 100, size / 40, size / 20, size]
    removed = []
    for least in leasts:
        core = loaded(Thresholds(0.001, 0.0, size / 60))
        core.thresholds = Thresholds(0.001, least, math.inf)
        core.remove(np.arange(0, size // 2, dtype=np.int32))
        removed.append(len(core.done.removed))
    core = loaded(Thresholds(1e6, 0.0, 1.0))
    clusters = core.clusters.held.clusters[: core.clusters.held.counts[ck.CLUSTERS]]
    is_left_alone = not len(core.candidates) and core.done.moved == 0
    largest = int(clusters[:, ck.COUNT].max())
    orders = [
        all(a >= b for a, b in itertools.pairwise(candidates)) and candidates[0] > candidates[-1],
        all(a >= b for a, b in itertools.pairwise(created)) and created[0] > created[-1],
        all(a <= b for a, b in itertools.pairwise(removed)) and removed[0] < removed[-1],
    ]
    return decided(
        "RR-51",
        all(orders) and is_left_alone,
        f"candidates {candidates} for BMmax {margins}; created {created} for RPmin "
        f"{[round(p) for p in powers]}; removed {removed} for Bmin {[round(p) for p in leasts]}; a cluster "
        f"of {largest:,} was left alone",
        "one of them does not fall or grow",
    )


def tables_wanted(core: Dynamic) -> int:
    """Return the number of tables that would receive members of the candidate clusters."""
    schemas = Schemas(core.clusters)
    schemas.weigh(core.clusters.members(core.candidates), 1)
    return int((schemas.sums()[1][:, MOVERS] > 0).sum())
