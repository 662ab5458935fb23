"""Bulk matching on Spark against bare engines: W0's events in Parquet files, matches to Parquet files.

    python -m benchmarks.spark.pipeline --work FOLDER [--subscriptions 1000000] [--keep]

The layout and events are cached in the work folder. Three runs alternate: one bare engine per core on
encoded batches, Spark on the files, and Spark on a DataFrame. Each job's match count is checked against a
single engine, and that engine against brute force on the first events. Session startup is excluded, and the
first task's cost is reported separately.
"""

import contextlib
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import psutil
import pyarrow.parquet as pq

from benchmarks.spark.bare_engines import BareEngines
from benchmarks.spark.first_task import first_task_s
from benchmarks.spark.pipeline_statistics import statistics_s, write_events
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.papers.bench.levels import load
from pubsub_cluster.papers.bench.workloads import WORKLOADS, Workload
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)
from pubsub_cluster.pipeline.batch import match_events, match_files
from pubsub_cluster.pipeline.results import write_result
from pubsub_cluster.pipeline.spark.session import local_session
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.storage.layout_folder import (
    LayoutGeneration,
    begin_generation,
    open_folder,
    publish_generation,
    write_part,
)
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.selectivity import EventSample

EVENTS, BARE_EVENTS, SAMPLE_EVENTS, CHECKED = 5_000_000, 500_000, 2_048, 20
CORES, PASSES, SEED, GENERATION = 2, 3, 1, 1
TINY, STEP = 1_000, 1 << 16
TARGETS = {
    "first task of a worker": "<= 3",
    "Parquet to Parquet, share of bare engines": ">= 0.6",
    "DataFrame to Parquet, share of bare engines": ">= 0.25",
    "statistics": "<= 20",
}
NOW_US = 0


def write_layout(folder: Path, workload: Workload) -> Path:
    """Build the layout of a workload in one part, unless it is there; return its folder."""
    done = folder / f"layout-{workload.name}-{workload.subscriptions}"
    if done.exists():
        return done
    rules = workload.rules()
    writer = CatalogueWriter.in_memory(rules.size)
    writer.append_columns(rules.columns())
    packed = pack_catalogue(CatalogueReader.of(writer).columns, writer.counts(), 1)
    part = folder / f"{done.name}.part"
    generation, place = begin_generation(part)
    layout = build_layout(CatalogueReader.over(packed), packed.counts, 1, sample_of(workload), 1)
    facts = write_part(place / "part-00000.packed", packed, layout)
    publish_generation(part, LayoutGeneration(place, generation, EMPTY_SCHEMA, (facts,), {}))
    return part.rename(done)


def sample_of(workload: Workload) -> EventSample:
    """Return the tuner's sample: other events than the timed ones."""
    sample, step = EventSample(), 128
    events = workload.events(SAMPLE_EVENTS, first=1 << 30)
    for first in range(0, SAMPLE_EVENTS, step):
        sample.add(events.slice(first, first + step).raw())
    return sample


def mapped_share(path: Path, size_bytes: int) -> tuple[float, int]:
    """Return a mapped file's proportional memory over all processes as a share of it, and how many map it."""
    total, users = 0, 0
    for process in psutil.process_iter():
        try:
            text = Path(f"/proc/{process.pid}/smaps").read_text()
        except OSError:
            continue
        found = re.findall(re.escape(str(path)) + r"\n(?:\w+: +\d+ kB\n)*?Pss: +(\d+) kB", text)
        users += bool(found)
        total += sum(map(int, found)) << 10
    return total / size_bytes, users


class Jobs:
    """The timed jobs; each verifies its result."""

    def __init__(self, session: Any, work: Path, layout: Path, expected: I8) -> None:
        self._session, self._work, self._layout, self._expected = session, work, layout, expected

    def files(self, events: int, tasks: int | None = None) -> float:
        """Return the seconds of matching files into files."""
        folder = str(write_events(self._work, events))
        return self._timed(
            lambda: match_files(self._session, [folder], self._layout, at_us=NOW_US, tasks=tasks, ids=False),
            events,
        )

    def frame(self, events: int) -> float:
        """Return the seconds of matching a DataFrame, read from files, into files."""
        folder = str(write_events(self._work, events))
        return self._timed(
            lambda: match_events(self._session.read.parquet(folder), self._layout, at_us=NOW_US, ids=False),
            events,
        )

    def _timed(self, job: Callable[[], Any], events: int) -> float:
        watch = Stopwatch()
        summary = write_result(job(), self._work / "matches")
        elapsed_s = watch.wall_s()
        if summary["rejects"]:
            raise WrongAnswer(f"events were rejected: {summary}")
        sums = np.zeros(events, np.int64)
        for path in (self._work / "matches" / "outcome=match").glob("*.parquet"):
            table = pq.read_table(path, columns=["event_id", "handle"])
            sums += checksums.of_pairs(table["event_id"].to_numpy(), table["handle"].to_numpy() - 1, events)
        checksums.compare("the written matches", sums, self._expected[:events])
        return elapsed_s


def expected_matches(workload: Workload, events: int) -> I8:
    """Return the checksum of each event, from one engine; brute force checks the first events."""
    loaded = load(workload.rules(), workload.events(SAMPLE_EVENTS, first=1 << 30))
    sums = np.zeros(events, np.int64)
    for first in range(0, events, STEP):
        batch = workload.events(min(STEP, events - first), first)
        result = loaded.engine.match(batch.raw(), GENERATION, loaded.counts)
        sums[first : first + batch.size] = checksums.of_rows(result.event_offsets, result.rows)
    checksums.confirm(sums, workload.rules(), workload.events(CHECKED), CHECKED)
    return sums


def measure(results: Results, work: Path, event_count: int, cores: int) -> None:
    """Run every job."""
    workload = WORKLOADS["W0"].make(subscriptions=results.subscriptions, seed=SEED)
    layout, events = write_layout(work, workload), write_events(work, event_count)
    tiny = next(write_events(work, TINY).glob("*.parquet"))
    expected = expected_matches(workload, max(event_count, BARE_EVENTS))
    with contextlib.ExitStack() as stack:
        engines = BareEngines(stack, layout, workload, BARE_EVENTS, cores)
        watch = Stopwatch()
        session = stack.enter_context(local_session(cores))
        session.range(1).count()
        results.add("session start", "s", watch.wall_s())
        jobs = Jobs(session, work, layout, expected)
        results.add("first job of a session", "s", jobs.files(TINY, 1))
        results.add("smallest job", "s", *(jobs.files(TINY, 1) for _ in range(PASSES)))
        results.add("first task of a worker", "s", *(first_task_s(layout, tiny) for _ in range(PASSES)))
        contenders = {
            "bare engines": lambda: engines.events_per_second(expected[:BARE_EVENTS]),
            "Parquet to Parquet": lambda: event_count / jobs.files(event_count),
            "DataFrame to Parquet": lambda: event_count / jobs.frame(event_count),
        }
        rates = alternate(contenders, PASSES, warm_up=1)
        for name, values in rates.items():
            results.add(f"{name}, {event_count:,} events", "events/s", *values)
            if name != "bare engines":
                results.add_ratio(f"{name}, share of bare engines", values, rates["bare engines"])
        part = open_folder(layout).paths[0]
        share, users = mapped_share(part, part.stat().st_size)
        results.add(f"layout's memory in {users} processes / its size", "PSS", share)
        results.add(
            "layout file, bytes per subscription", "bytes", part.stat().st_size / workload.subscriptions
        )
        results.add("statistics", "s", statistics_s(session, events, event_count))


@benchmark(
    "pipeline",
    option("--work", type=Path, required=True, help="folder for layout, events and matches"),
    subscriptions=1_000_000,
    events=EVENTS,
    cores=CORES,
)
def main(options: Options) -> Iterator[Results]:
    """Measure W0."""
    options.work.mkdir(parents=True, exist_ok=True)
    is_full_size = options.events >= EVENTS and options.subscriptions >= 1_000_000
    results = Results("W0", options.subscriptions, SEED, TARGETS if is_full_size else {})
    measure(results, options.work.absolute(), options.events, options.cores)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
