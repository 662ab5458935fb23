"""The calibration process, which prints the cost model's constants as one JSON object.

The tuner starts it. It ties its lifetime to the tuner's before the slow import of Numba.
"""

import argparse
import json
import os
import sys

from pubsub_cluster.system.process import tie_to_parent

NICENESS = 10  # yield to the processes that start at the same time


def main(argv: list[str] | None = None) -> int:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.workers.calibration.process")
    parser.add_argument("--parent", type=int, default=None)
    options = parser.parse_args(argv)
    if options.parent is not None:
        tie_to_parent(options.parent)
        os.nice(NICENESS)

    from pubsub_cluster.workers.calibration.measure import measure_steps

    sys.stdout.write(json.dumps(measure_steps()) + "\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
