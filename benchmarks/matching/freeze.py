"""Record a workload's expected match count, using an independent matcher.

    python -m benchmarks.matching.freeze W0 100000 20000

Propagation (`papers.rr4089.algorithms`) answers all events, brute force the first ones; the total goes
into ``bench/expected.json``, and every later run with the same name, size, seed and events must find it.
"""

import json
import sys

from pubsub_cluster.papers.bench.engines.papers import PaperBaseline
from pubsub_cluster.papers.bench.workload_report import FROZEN, SAMPLE_EVENTS, SAMPLE_FIRST, frozen_key
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring import checksums

CHECKED = 20
SEED = 1


def freeze(name: str, subscriptions: int, event_count: int) -> int:
    """Find and write the number of matches of a workload; return it."""
    workload = WORKLOADS[name].make(subscriptions=subscriptions, seed=SEED)
    rules, events = workload.rules(), workload.events(event_count)
    sample = workload.events(SAMPLE_EVENTS, first=SAMPLE_FIRST)
    sums = PaperBaseline("propagation-prefetch", rules, sample).match(events)
    checksums.confirm(sums, rules, events, CHECKED)
    counts = checksums.match_counts(sums)
    known = json.loads(FROZEN.read_text()) if FROZEN.exists() else {}
    known[frozen_key(workload, event_count)] = int(counts.sum())
    FROZEN.write_text(json.dumps(dict(sorted(known.items())), indent=1) + "\n")
    return int(counts.sum())


def main() -> int:
    """Freeze one workload."""
    name, subscriptions, events = sys.argv[1:4]
    sys.stdout.write(f"{freeze(name, int(subscriptions), int(events)):,} matches\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
