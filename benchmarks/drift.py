"""Runs the drift simulation of RR-4089's figure 4 at any size, and prints its windows as CSV.

``pubsub-cluster reproduce rr4089-4a rr4089-4b`` runs the same simulation with plots and verdicts.
"""

from __future__ import annotations

import argparse
import csv
import sys

from pubsub_cluster.benchmarks.reproductions.rr4089.drift import Simulation
from pubsub_cluster.benchmarks.reproductions.rr4089.drift_verdicts import DRIFT_END_H, WINDOW_H
from pubsub_cluster.benchmarks.workloads.drift import DRIFTS


def main() -> int:
    """Print one line per drift, window and strategy, and one for a fresh build at the end."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=sorted(DRIFTS))
    parser.add_argument("--subscriptions", type=int, default=300_000)
    parser.add_argument("--hours", type=int, default=int(DRIFT_END_H) + WINDOW_H)
    parser.add_argument("--tick", type=int, default=60, help="simulated seconds between decisions")
    parser.add_argument("--events", type=int, default=10_000, help="per pass")
    parser.add_argument("--passes", type=int, default=5, help="per window")
    parser.add_argument("--seed", type=int, default=1)
    asked = parser.parse_args()
    lines = []
    for name in [asked.only] if asked.only else DRIFTS:
        steps = max(1, WINDOW_H * 3_600 // asked.tick)
        simulation = Simulation(
            DRIFTS[name](asked.subscriptions, asked.seed), steps, asked.passes, asked.events
        )
        for from_h in range(0, asked.hours, WINDOW_H):
            lines += [{"drift": name, **line} for line in simulation.window(from_h)]
        lines.append({"drift": name, **simulation.rebuilt(), "from hour": asked.hours})
    writer = csv.DictWriter(sys.stdout, list(lines[0]))
    writer.writeheader()
    writer.writerows(lines)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
