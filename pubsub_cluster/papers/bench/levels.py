"""Timed runs of the product at kernel and engine level.

The kernel level maps labels to layout rows. The engine level maps a column or JSON payload to catalogue
rows, including encoding. See `papers.bench.cluster_level` for the cluster level. Layouts come from the
production tuner and builder, and every timed pass verifies each event's matches.
"""

import multiprocessing
from typing import Any, NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.passes import Answer, PeakMemory, Run
from pubsub_cluster.papers.common.workloads.rules import Events, Rules
from pubsub_cluster.protocol.batch import check_payload, payload_from_columns, payload_from_json
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.store import CAPACITY_PER_ROW
from pubsub_cluster.shm.index.layout import LayoutView
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.matching.layout_index import Observation

SAMPLE_EVENTS = 2_048
SAMPLE_BATCH = 128
GENERATION = 1
MATCHES_MAX = 1 << 30
WIDE = Limits(
    matches_per_batch_max=MATCHES_MAX, attributes_per_event_max=1 << 16, batch_size_bytes_max=1 << 30
)
"""Limits that no workload reaches."""


class Loaded(NamedTuple):
    """An in-memory catalogue with its layout.

    Attributes
    ----------
    catalogue : CatalogueReader
    layout : LayoutView
    engine : MatchEngine
        Has the layout attached as `GENERATION`.
    counts : CatalogueCounts
    load_s, build_s : float
        Seconds of appending the columns and of building.
    build_peak_bytes : int or None
        Peak memory of the build, including the layout but not the catalogue.
    """

    catalogue: CatalogueReader
    layout: LayoutView
    engine: MatchEngine
    counts: Any
    load_s: float
    build_s: float
    build_peak_bytes: int | None = None

    @property
    def index_bytes(self) -> int:
        """Bytes of the layout."""
        return self.layout.size_bytes


def load(rules: Rules, sample_events: Events | None, **build_options: Any) -> Loaded:
    """Append the rules, build a layout with a sample of events, attach it.

    Parameters
    ----------
    rules : Rules
    sample_events : Events, optional
        The tuner's sample; never the timed events.
    **build_options
        Passed to `build_layout`.
    """
    watch = Stopwatch()
    writer = CatalogueWriter.in_memory(_rows_for(rules))
    writer.append_columns(rules.columns())
    load_s = watch.wall_s()
    catalogue, counts = CatalogueReader.of(writer), writer.counts()
    sample = EventSample()
    if sample_events is not None:
        for first in range(0, min(sample_events.size, SAMPLE_EVENTS), SAMPLE_BATCH):
            sample.add(sample_events.slice(first, first + SAMPLE_BATCH).raw())
    with PeakMemory() as memory:
        watch = Stopwatch()
        layout = build_layout(catalogue, counts, 1, sample, GENERATION, **build_options)
        build_s = watch.wall_s()
    engine = MatchEngine(
        catalogue,
        EMPTY_SCHEMA,
        WIDE,
    )
    engine.warm_up()
    engine.attach_layout(GENERATION, layout)
    return Loaded(catalogue, layout, engine, counts, load_s, build_s, memory.taken_bytes)


def _rows_for(rules: Rules) -> int:
    """Return the row capacity that is large enough for the literals and clauses too."""
    literals = len(rules.literal) // CAPACITY_PER_ROW.literals
    clauses = (len(rules.start) - 1) // CAPACITY_PER_ROW.clauses
    return max(rules.size, literals + 1, clauses + 1)


class KernelRun:
    """Labels in, layout rows out; encoding is not timed.

    Parameters
    ----------
    loaded : Loaded
    batches : list of Events
    prefetch : bool
        Whether the kernel prefetches.
    """

    def __init__(self, loaded: Loaded, batches: list[Events], prefetch: bool = True) -> None:
        self._base = loaded.engine._generations[GENERATION].base
        self._prefetch = prefetch
        self.batches = [self._base.encode(events.raw()) for events in batches]

    def without_prefetch(self) -> KernelRun:
        """Return the same run with prefetch off."""
        twin = KernelRun.__new__(KernelRun)
        twin.__dict__ = {**self.__dict__, "_prefetch": False}
        return twin

    def observe(self) -> Observation:
        """Return the work counters of the first batch."""
        return self._base.observe(self.batches[0], self.batches[0].event_count)

    def run(self) -> Answer:
        """Match all batches."""
        found = []
        for batch in self.batches:
            start, rows = self._base.match(batch, MATCHES_MAX, self._prefetch)
            found.append((start, rows.copy()))  # the next call overwrites them
        numbers = self._base.row_catalogue
        return lambda: np.concatenate([checksums.of_rows(start, numbers[rows]) for start, rows in found])


class PayloadRun:
    """Matches column or JSON payloads to catalogue rows, including encoding.

    Parameters
    ----------
    loaded : Loaded
    batches : list of Events
    form : str
        ``columns`` (integers, floats, UTF-8 texts) or ``json`` (one object per line).
    """

    def __init__(self, loaded: Loaded, batches: list[Events], form: str) -> None:
        self._loaded = loaded
        self._payloads: list[tuple[Any, Any]] = []
        for events in batches:
            made = payload_from_columns(events.columns())
            if form == "json":
                made = payload_from_json(b"\n".join(map(msgspec.json.encode, events.dictionaries())))
            check_payload(made.header, made.buffers, WIDE)
            self._payloads.append((made.header, [memoryview(buffer) for buffer in made.buffers]))

    def run(self) -> Answer:
        """Match all batches."""
        engine, counts = self._loaded.engine, self._loaded.counts
        found = []
        for header, buffers in self._payloads:
            batch = engine.read(header, buffers, counts)
            result = engine.match_batch(batch, GENERATION, counts)
            found.append((result.event_offsets, result.rows))
        return lambda: np.concatenate([checksums.of_rows(*one) for one in found])


class ParallelKernels:
    """Runs the same batches through several kernels in parallel, in forked processes.

    This is the baseline for a cluster with as many workers. Cores share caches and memory bandwidth, so a
    single kernel's rate cannot simply be multiplied.

    Parameters
    ----------
    kernel : Run
    count : int
    repeats : int
        Repeats of all batches in each run.
    """

    def __init__(self, kernel: Run, count: int, repeats: int) -> None:
        self._kernel = kernel
        self._repeats = repeats
        forking = multiprocessing.get_context("fork")
        self._pipes = []
        self._processes = []
        for _ in range(count - 1):
            mine, other = forking.Pipe()
            self._processes.append(
                forking.Process(target=_run_when_asked, args=(kernel, repeats, other), daemon=True)
            )
            self._pipes.append(mine)
            self._processes[-1].start()

    def run(self) -> Answer:
        """Match all batches in every process; the answer must be called once before the next run."""
        for pipe in self._pipes:
            pipe.send(None)
        mine = _repeated(self._kernel, self._repeats)
        for pipe in self._pipes:
            pipe.recv()

        def answer() -> I8:
            for pipe in self._pipes:
                pipe.send(None)
            return np.concatenate([mine(), *(pipe.recv() for pipe in self._pipes)])

        return answer

    def close(self) -> None:
        """End the other processes."""
        for process in self._processes:
            process.terminate()
            process.join()


def _repeated(kernel: Run, repeats: int) -> Answer:
    answers = [kernel.run() for _ in range(repeats)]
    return lambda: np.concatenate([answer() for answer in answers])


def _run_when_asked(kernel: Run, repeats: int, pipe: Any) -> None:
    while True:
        pipe.recv()
        answer = _repeated(kernel, repeats)
        pipe.send(None)
        pipe.recv()
        pipe.send(answer())
        del answer
