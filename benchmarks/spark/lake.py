"""NESTED as partitioned Parquet and as NDJSON on Spark, against two bare engines; and growth with the input.

    python -m benchmarks.spark.lake --work FOLDER [--events 600000] [--passes 3]

Bare engines get Arrow tables or NDJSON from memory and discard their matches. Spark lists, reads and writes
files. Every file has the same events under new ids, and every result is checked against a plain evaluator.
"""

import functools
import multiprocessing
import tracemalloc
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from benchmarks.workloads.conditions import expression
from benchmarks.workloads.nested import nested
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)
from pubsub_cluster.pipeline.batch import match_files
from pubsub_cluster.pipeline.building.job import build
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.pipeline.matching.slices import NESTED_EVENTS_ENCODED_MAX
from pubsub_cluster.pipeline.reading.frames import read_subscriptions
from pubsub_cluster.pipeline.results import write_result
from pubsub_cluster.pipeline.spark.session import local_session
from pubsub_cluster.protocol.batch import payload_from_columns, payload_from_json
from pubsub_cluster.storage.layout_folder import open_folder

RULES, FILE_EVENTS, SMALL_FILE_EVENTS, SMALL_FILES = 100_000, 10_000, 20, 100
CORES, SEED, PARTITIONS, BARE_FILES = 2, 1, 12, 10


class Cost(NamedTuple):
    """Seconds per event: elapsed, and CPU time of all processes."""

    elapsed_s: float
    cpu_s: float


class Lake:
    """The inputs, cached in a work folder, and the jobs on them."""

    def __init__(self, session: Any, work: Path) -> None:
        self._session, self._work, self._layout = session, work, work / "layout"
        draw = nested(Random(SEED), RULES)
        self._events = list(map(draw.event, range(FILE_EVENTS)))
        oracle = Oracle(draw.rules)
        self._expected = checksums.of_lists(oracle.match(orjson.dumps(event)) for event in self._events)
        if not self._layout.exists():
            rules = (
                {"id": f"{at:06}", "expr": expression(rule).decode()} for at, rule in enumerate(draw.rules)
            )
            (work / "rules.ndjson").write_bytes(b"\n".join(map(orjson.dumps, rules)))
            sample = session.read.parquet(str(self.folder("parquet", 1)))
            build(
                read_subscriptions(session, [str(work / "rules.ndjson")]),
                self._layout,
                events=sample,
                parts=1,
            )

    def folder(self, form: str, files: int, rows: int = FILE_EVENTS) -> Path:
        """Write files, unless they are there. Only Parquet is partitioned."""
        done, part = self._work / f"{form}-{files}x{rows}", self._work / f"{form}-{files}x{rows}.part"
        if done.exists():
            return done
        table, lines = pa.Table.from_pylist(self._events[:rows]), list(map(orjson.dumps, self._events[:rows]))
        for number in range(files):
            path = part / (f"month={number % PARTITIONS}" if form == "parquet" else "") / f"{number}.{form}"
            path.parent.mkdir(parents=True, exist_ok=True)
            first = number * rows
            if form == "parquet":
                pq.write_table(table.append_column("event_id", pa.array(range(first, first + rows))), path)
            else:
                path.write_bytes(
                    b"".join(b'{"event_id":%d,%s\n' % (at, one[1:]) for at, one in enumerate(lines, first))
                )
        return part.rename(done)

    def job(self, form: str, files: int, rows: int = FILE_EVENTS, route: str = "auto") -> Cost:
        """Match files into files."""
        paths, output = [str(self.folder(form, files, rows))], self._work / "matches"
        cost = _cost(
            lambda: write_result(
                match_files(self._session, paths, self._layout, route=route, ids=False), output
            ),
            files * rows,
        )
        table = pq.read_table(output / "outcome=match", columns=["event_id", "handle"])
        found = checksums.of_pairs(table[0].cast("int64").to_numpy(), table[1].to_numpy() - 1, files * rows)
        checksums.compare(form, found, np.tile(self._expected[:rows], files))
        return cost

    def bare(self, pool: ProcessPoolExecutor, form: str) -> Cost:
        """Match one file's events repeatedly in the processes of `pool`."""
        files = [next(self.folder(form, 1).rglob(f"*.{form}"))] * BARE_FILES
        counts: list[int] = []
        cost = _cost(
            lambda: counts.extend(pool.map(partial(_match_count, self._layout), files)),
            BARE_FILES * FILE_EVENTS,
        )
        if set(counts) != {checksums.match_counts(self._expected).sum()}:
            raise checksums.WrongAnswer(f"bare engines found {counts} matches")
        return cost

    def driver_memory(self, form: str, files: int, rows: int) -> dict[str, float]:
        """Return the MiB of Python's peak allocation and of the JVM's live heap for a planned job."""
        paths = [str(self.folder(form, files, rows))]
        tracemalloc.start()
        planned = match_files(self._session, paths, self._layout)
        peak_bytes = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        runtime = self._session._jvm.Runtime.getRuntime()
        runtime.gc()
        heap_bytes = runtime.totalMemory() - runtime.freeMemory()
        del planned
        return {"Python": peak_bytes / 2**20, "JVM": heap_bytes / 2**20}


@functools.cache
def _loaded(layout: Path, file: Path) -> tuple[PartsEngine, Callable[[Any], Any], list[Any]]:
    engine = PartsEngine(open_folder(layout), (0,))
    if file.suffix == ".ndjson":
        return engine, payload_from_json, [file.read_bytes()]
    return engine, payload_from_columns, pq.ParquetFile(file).read().to_batches(NESTED_EVENTS_ENCODED_MAX)


def _match_count(layout: Path, file: Path) -> int:
    engine, encode, batches = _loaded(layout, file)
    return sum(len(engine.match(encode(batch), 0).event) for batch in batches)


def _cost(run: Callable[[], object], events: int) -> Cost:
    _, wall_s, cpu_s = timed(run, tree=True)
    return Cost(wall_s / events, cpu_s / events)


def measure(lake: Lake, pool: ProcessPoolExecutor, form: str, files: int, passes: int) -> Results:
    """Measure one format."""
    sizes = {
        "large": (files, FILE_EVENTS),
        "small": (files // 10, FILE_EVENTS),
        "many files": (10 * SMALL_FILES, SMALL_FILE_EVENTS),
        "few files": (SMALL_FILES, SMALL_FILE_EVENTS),
    }
    jobs: dict[str, Callable[[], Cost]] = {"bare": partial(lake.bare, pool, form)}
    jobs |= {name: partial(lake.job, form, *size) for name, size in sizes.items()}
    jobs["Spark route"] = partial(lake.job, form, files, route="spark")
    for name in ("bare", "small"):
        jobs[name]()  # warm-up
    costs, results = alternate(jobs, passes), Results(f"NESTED, {form}", RULES, SEED)
    for name, rounds in costs.items():
        results.add(f"{name}, CPU time", "us/event", *(1e6 * one.cpu_s for one in rounds))
    for figure, top, bottom, factor in (
        ("share of bare engines", "bare", "large", 1),
        ("Spark route, share of bare engines", "bare", "Spark route", 1),
        ("time for ten times the rows", "large", "small", 10),
        ("time for ten times the files", "many files", "few files", 10),
    ):
        for at, clock in enumerate(("wall", "CPU")):
            results.add_ratio(
                f"{figure}, {clock}",
                [factor * one[at] for one in costs[top]],
                [one[at] for one in costs[bottom]],
            )
    for name, size in sizes.items():
        for runtime, mib in lake.driver_memory(form, *size).items():
            results.add(f"driver memory, {name}, {runtime}", "MiB", mib)
    return results


@benchmark(
    "lake",
    option("--work", type=Path, required=True, help="folder for layout, events and matches"),
    option("--events", type=positive, default=600_000, help="a multiple of 100,000"),
    option("--format", choices=["parquet", "ndjson"], help="default: both"),
    passes=3,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each format."""
    options.work.mkdir(parents=True, exist_ok=True)
    with (
        local_session(CORES) as session,
        ProcessPoolExecutor(CORES, multiprocessing.get_context("spawn")) as pool,
    ):
        lake = Lake(session, options.work.absolute())
        for form in [options.format] if options.format else ["parquet", "ndjson"]:
            yield measure(lake, pool, form, options.events // FILE_EVENTS, options.passes)


if __name__ == "__main__":
    raise SystemExit(main())
