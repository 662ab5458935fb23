"""Time the Spark statistics job on W0 events, excluding session startup.

The Parquet files are cached in the work folder. Every count is checked against NumPy on regenerated events.
"""

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.papers.bench.workloads import WORKLOADS, Workload
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.workloads.rules import Domain
from pubsub_cluster.pipeline.building.statistics import Statistics, count_files

SEED = 1
FILE_EVENTS, GROUP_EVENTS = 1 << 19, 1 << 17


def workload() -> Workload:
    """Return W0; its events do not depend on the number of subscriptions."""
    return WORKLOADS["W0"].make(subscriptions=1, seed=SEED)


def write_events(folder: Path, count: int) -> Path:
    """Draw W0's events into Parquet files, unless they are there; return their folder."""
    done = folder / f"w0-{count}"
    if done.exists():
        return done
    part = folder / f"w0-{count}.part"
    part.mkdir(parents=True, exist_ok=True)
    for first in range(0, count, FILE_EVENTS):
        size = min(FILE_EVENTS, count - first)
        value = workload().events(size, first).value
        columns = {"event_id": np.arange(first, first + size)}
        columns |= {one.name: np.ascontiguousarray(value[:, at]) for at, one in enumerate(domains())}
        pq.write_table(
            pa.table(columns), part / f"{first // FILE_EVENTS:05}.parquet", row_group_size=GROUP_EVENTS
        )
    return part.rename(done)


def domains() -> tuple[Domain, ...]:
    """Return W0's attributes."""
    return workload().events(1).domains


def check(found: Statistics, count: int) -> None:
    """Compare every count with NumPy's."""
    frequencies = found.frequencies
    assert frequencies.event_count == count and not found.rejects
    names = [one.name for one in domains()]
    assert sorted(names) == sorted(frequencies.attributes)
    top = 64
    times = np.zeros((len(names), top), np.int64)
    for first in range(0, count, FILE_EVENTS):
        value = workload().events(min(FILE_EVENTS, count - first), first).value
        for at in range(len(names)):
            times[at] += np.bincount(value[:, at], minlength=top)
    for at, name in enumerate(names):
        mine = frequencies.attributes[name]
        assert mine.is_exact and mine.totals.present == count
        assert mine.numbers.whole.tolist() == np.flatnonzero(times[at]).tolist()
        assert mine.numbers.times.tolist() == times[at][times[at] > 0].tolist()


def statistics_s(session: Any, folder: Path, count: int) -> float:
    """Run the job on a folder of `count` events and check its result; return its seconds."""
    counted = timed(lambda: count_files(session, [str(folder)]))
    check(counted.result, count)
    return counted.wall_s
