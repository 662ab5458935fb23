"""A quick benchmark of one workload at kernel and engine level, for kernel development.

    python -m benchmarks.matching.kernel --subscriptions 1000000 [--workload w0] [--engine]

Prints microseconds per event, index bytes per subscription and build seconds. The first events are checked
against brute force, and every timed pass against the first.
"""

from collections.abc import Iterator

from pubsub_cluster.papers.bench.levels import KernelRun, PayloadRun, load
from pubsub_cluster.papers.bench.workload_report import SAMPLE_EVENTS, SAMPLE_FIRST, batches_of
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.passes import Run, time_passes
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
    option,
)
from pubsub_cluster.papers.rr4089 import workloads as papers


@benchmark(
    "kernel",
    option("--workload", default="w0", choices=("w0", "w1", "w2", "w0_domains")),
    option("--engine", action="store_true", help="also time the engine on columns"),
    option("--checked", type=int, default=20, help="events to check by brute force"),
    subscriptions=1_000_000,
    events=20_000,
    passes=5,
)
def main(options: Options) -> Iterator[Results]:
    """Measure one workload."""
    workload = getattr(papers, options.workload)(options.subscriptions)
    rules, events = workload.rules(), workload.events(options.events)
    loaded = load(rules, workload.events(SAMPLE_EVENTS, first=SAMPLE_FIRST))
    runs: dict[str, Run] = {"kernel": KernelRun(loaded, batches_of(events))}
    if options.engine:
        runs["engine"] = PayloadRun(loaded, batches_of(events), "columns")
    sums = runs["kernel"].run()()
    checksums.confirm(sums, rules, events, options.checked)
    results = Results(workload.name, rules.size, workload.seed)
    for name, timing in time_passes(runs, dict.fromkeys(runs, sums), options.passes).items():
        results.add(name, "us/event", *timing.us_per_event)
    results.add("matches", "", int(checksums.match_counts(sums).sum()))
    results.add("index", "bytes/subscription", loaded.index_bytes / rules.size)
    results.add("load", "s", loaded.load_s)
    results.add("build", "s", loaded.build_s)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
