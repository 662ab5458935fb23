"""This checkout's readers beside another's: ``python -m benchmarks.breadth.reading FOLDER``.

Each version reads the same files with `read_batches` in a process of its own, and the two take turns. The
ratios are of CPU time, with the other version as 1. Both must find the same number of events.
"""

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from pubsub_cluster import read_batches

EVENTS = {"csv": 100_000, "ndjson": 50_000, "parquet": 100_000, "xlsx": 3_000}
ROUNDS, ROUND_S = 11, 0.3


def serve() -> None:
    """Read each file that standard input names for a while; print the CPU time and count of one reading."""
    for line in sys.stdin:
        started_s, counts = time.process_time(), list[int]()
        while (spent_s := time.process_time() - started_s) < ROUND_S:
            counts.append(sum(map(len, read_batches(line.strip()))))
        print(spent_s / len(counts), counts[0], flush=True)


def main(other: str) -> None:
    """Print the median and the range of each ratio."""
    # The other version's process runs this file too, and may lack these.
    from benchmarks.breadth.job_board import draw_events
    from benchmarks.breadth.matching import write_events
    from benchmarks.matching.release import timed

    old, new = (
        subprocess.Popen(
            [sys.executable, "-P", __file__, "--serve"],
            env=os.environ | {"PYTHONPATH": str(Path(folder).resolve())},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for folder in (other, Path(__file__).parents[2])
    )
    events = draw_events(1, max(EVENTS.values()))
    with old, new, tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        for kind, count in EVENTS.items():
            path = str(Path(folder, write_events(kind, events[:count])))
            pairs = [(timed(old, path), timed(new, path)) for _ in range(1 + ROUNDS)][1:]
            assert all(before[1] == after[1] == count for before, after in pairs), pairs
            ratios = [after[0] / before[0] for before, after in pairs]
            print(f"{kind}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    serve() if sys.argv[1] == "--serve" else main(sys.argv[1])
