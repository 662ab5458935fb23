"""Compare choosing tables from a sample of the clauses with choosing them from all.

    python -m benchmarks.matching.configuration_sample [--subscriptions 1000000] [--largest 6000000]

Writes ``benchmarks/results/configuration.csv``: both planning times, the ratio of their modelled costs per
event over all clauses, and the total planning time for the largest catalogue. See RR-4089 section 3.2.3.
"""

from collections.abc import Iterator

from pubsub_cluster.papers.bench.levels import SAMPLE_BATCH, SAMPLE_EVENTS
from pubsub_cluster.papers.bench.workloads import WORKLOADS, Workload
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
)
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.tuner.model.configuration import Problem, TableSchema
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS
from pubsub_cluster.tuner.model.slices import choose_slices
from pubsub_cluster.tuner.model.work import prepare
from pubsub_cluster.tuner.planner.assignment import SAMPLE_CLAUSES, SAMPLE_LITERALS, sample_clauses
from pubsub_cluster.tuner.planner.choice import make_problem
from pubsub_cluster.tuner.planner.greedy import Search
from pubsub_cluster.tuner.statistics.selectivity import EventSample

VERSION = 1
ALL = 1 << 40
TARGETS = {"expected cost, tables of a sample / of all": "<= 1.05", "configuration": "<= 30"}


def problem_of(workload: Workload) -> tuple[Problem, float]:
    """Return all clauses of a workload as the planner's input, and the seconds to prepare it."""
    rules = workload.rules()
    writer = CatalogueWriter.in_memory(rules.size)
    writer.append_columns(rules.columns())
    catalogue, counts = CatalogueReader.of(writer), writer.counts()
    sample, events = EventSample(), workload.events(SAMPLE_EVENTS, first=1 << 30)
    for first in range(0, events.size, SAMPLE_BATCH):
        sample.add(events.slice(first, first + SAMPLE_BATCH).raw())
    watch = Stopwatch()
    work = prepare(catalogue, counts, VERSION, sample)
    clauses = work.clauses(slice(None))
    problem = make_problem(clauses, work.spaces, work.predicates, work.ways, work.statistics)
    return problem, watch.wall_s()


def choose(
    problem: Problem, clause_count_max: int, literal_count_max: int
) -> tuple[list[TableSchema], float, float]:
    """Return the greedy search's tables on a sample of this size, its cost estimate, and seconds."""
    watch = Stopwatch()
    slices = choose_slices(problem)
    sampled = sample_clauses(
        problem,
        slices,
        DEFAULT_CONSTANTS,
        clause_count_max=clause_count_max,
        literal_count_max=literal_count_max,
    )
    search = Search(sampled, DEFAULT_CONSTANTS)
    search.run()
    return [table.schema for table in search.chosen], search.total_cost, watch.wall_s()


def compare(name: str, subscriptions: int, seed: int) -> Results:
    """Choose tables from a sample and from all clauses; compare their times and costs."""
    problem, _ = problem_of(WORKLOADS[name].make(subscriptions=subscriptions, seed=seed))
    tables, _, sample_s = choose(problem, SAMPLE_CLAUSES, SAMPLE_LITERALS)
    _, full_cost, full_s = choose(problem, ALL, ALL)
    everyone = sample_clauses(
        problem, choose_slices(problem), DEFAULT_CONSTANTS, clause_count_max=ALL, literal_count_max=ALL
    )
    cost = Search(everyone, DEFAULT_CONSTANTS).cost_with(tables)
    results = Results(name, subscriptions, seed, TARGETS)
    results.add("choosing tables, from a sample", "s", sample_s)
    results.add("choosing tables, from all clauses", "s", full_s)
    results.add("expected cost, tables of a sample / of all", "", cost / full_cost)
    return results


def time_all(name: str, subscriptions: int, seed: int) -> Results:
    """Return the seconds of a configuration: code spaces, predicates, statistics, sample and greedy."""
    problem, prepare_s = problem_of(WORKLOADS[name].make(subscriptions=subscriptions, seed=seed))
    _, _, choose_s = choose(problem, SAMPLE_CLAUSES, SAMPLE_LITERALS)
    results = Results(f"{name}, whole configuration", subscriptions, seed, TARGETS)
    results.add("configuration", "s", prepare_s + choose_s)
    return results


@benchmark("configuration", subscriptions=1_000_000, largest=6_000_000, seed=1, keep=True)
def main(options: Options) -> Iterator[Results]:
    """Time the largest catalogue, then compare on two workloads."""
    yield time_all("W0", options.largest, options.seed)
    for name in ("W0", "W2"):
        yield compare(name, options.subscriptions, options.seed)


if __name__ == "__main__":
    raise SystemExit(main())
