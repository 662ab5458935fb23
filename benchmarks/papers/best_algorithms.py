"""Time an `Engine` beside each paper's best algorithm, on that paper's headline workload.

The engine loads rules from text and matches columns, through its public interface. The paper's search
structure gets ready arrays and does not sort its answers, which favours it. Times are CPU times of
alternating batches. Each run has a process of its own, whose growth is the engine's memory.
"""

import itertools
import multiprocessing
import warnings
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

import psutil

from pubsub_cluster import Engine, SubscriptionWarning
from pubsub_cluster.papers.bench.engines.papers import PaperBaseline
from pubsub_cluster.papers.bench.rivals import best_for
from pubsub_cluster.papers.bench.workload_report import SAMPLE_EVENTS, SAMPLE_FIRST
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark, option
from pubsub_cluster.papers.common.workloads.rules import TOP, Events, Rules

RUNS = (
    *((name, 100_000) for name in ("W0", "T4", "STOCK", "HT-n")),
    *(("HT-zipf", size) for size in (8_000, 25_000, 100_000)),
    ("LESUB", 100_000),
)
RATIO, QUANTITIES = "engine / paper", ("matching", "loading", "memory")
BATCH_EVENTS = {"T4": 200, "STOCK": 200}  # whose events have thousands of matches
WARM_UP_RULES = 300


def texts_of(rules: Rules) -> list[str]:
    """Return rules of ranges and single exclusions as users write them."""

    def text(predicate: int) -> str:
        domain, lo, hi = (
            rules.domains[rules.attribute.item(predicate)],
            rules.lo.item(predicate),
            rules.hi.item(predicate),
        )
        if rules.except_[predicate]:
            return f"{domain.name} != {domain.value(rules.member.item(rules.member_start.item(predicate)))!r}"
        if lo == hi or hi == TOP:
            return f"{domain.name} {'=' if lo == hi else '>='} {domain.value(lo)!r}"
        start = "<=" if lo == -TOP else f"BETWEEN {domain.value(lo)!r} AND"
        return f"{domain.name} {start} {domain.value(hi)!r}"

    texts, literals = list(map(text, range(len(rules.attribute)))), rules.literal.tolist()
    return [
        " AND ".join(texts[one] for one in literals[start:stop])
        for start, stop in itertools.pairwise(rules.start.tolist())
    ]


def _loaded(texts: list[str], sample: Events) -> Engine:
    engine = Engine()
    with warnings.catch_warnings(action="ignore", category=SubscriptionWarning):  # about rules of `!=` alone
        engine.subscribe_many([{"expr": text} for text in texts])
    for first in range(0, 200, 50):
        engine.publish(sample.slice(first, first + 50).columns())
    engine.rebuild()
    return engine


def measure(name: str, size: int, rounds: int) -> Results:
    """Return the figures of a workload; raises `WrongAnswer` if the two disagree."""
    workload, [best] = WORKLOADS[name].make(subscriptions=size, seed=1), best_for(name)
    rules, events = workload.rules(), workload.events(BATCH_EVENTS.get(name, 1_000))
    texts, sample = texts_of(rules), workload.events(SAMPLE_EVENTS, SAMPLE_FIRST)
    _loaded(texts[:WARM_UP_RULES], sample).publish(columns := events.columns())
    PaperBaseline(best, rules.subset(min(size, WARM_UP_RULES)), sample).match(events)
    before_bytes = psutil.Process().memory_info().rss
    engine, _, engine_s = timed(lambda: _loaded(texts, sample))
    engine_bytes = psutil.Process().memory_info().rss - before_bytes
    paper, _, paper_s = timed(lambda: PaperBaseline(best, rules, sample))
    rows = paper.rows_of(events)
    if engine.publish(columns).match_count != len(paper.search(rows)[0]):
        raise WrongAnswer(f"the engine and {best} disagree on {name}")
    seconds = alternate(
        {
            "engine": lambda: timed(lambda: engine.publish(columns)).cpu_s,
            "paper": lambda: timed(lambda: paper.search(rows)).cpu_s,
        },
        rounds,
        warm_up=5,
    )
    results = Results(name, size, 1, {RATIO: "<= 0.5" if size >= 100_000 else "<= 1"})
    results.add_ratio(RATIO, seconds["engine"], seconds["paper"])
    for side, load_s, size_bytes in ("engine", engine_s, engine_bytes), ("paper", paper_s, paper.size_bytes):
        results.add(f"{side}: matching", "us/event", *(1e6 * one / events.size for one in seconds[side]))
        results.add(f"{side}: loading", "s", load_s)
        results.add(f"{side}: memory", "bytes/rule", size_bytes / size)
    return results


@benchmark("best_algorithms", option("workloads", nargs="*", metavar="WORKLOAD"), rounds=15)
def main(options: Options) -> Iterator[Results]:
    """Measure the named workloads, or all of them."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as processes:
        for name, size in RUNS:
            if name in options.workloads or not options.workloads:
                yield processes.submit(measure, name, size, options.rounds).result()


if __name__ == "__main__":
    raise SystemExit(main())
