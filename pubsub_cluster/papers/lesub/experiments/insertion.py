"""LESUB: the time and work of inserting single subscriptions into a large catalogue."""

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.papers.common.experiments.outcome import (
    Lines,
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    decided,
    save,
)
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions, Core
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.rounds import in_rounds, typical
from pubsub_cluster.papers.lesub.algorithms.equality_clusters import conjunctions_at
from pubsub_cluster.papers.lesub.algorithms.equality_preferred import EqualityPreferred
from pubsub_cluster.papers.lesub.algorithms.fair_predicate import FairPredicate
from pubsub_cluster.papers.lesub.algorithms.quarantining import Quarantining
from pubsub_cluster.papers.lesub.workloads import LeSubscribe

SIZES: dict[Scale, tuple[int, ...]] = {"small": (3_000, 30_000), "paper": (10_000, 100_000, 1_000_000)}
INSERTED, ROUNDS, TOUCHED = 200, 5, 50
CORES: dict[str, type[FairPredicate | EqualityPreferred | Quarantining]] = {
    "fair-predicate": FairPredicate,
    "equality-preferred": EqualityPreferred,
    "quarantining": Quarantining,
}


def one_by_one(catalogue: Conjunctions) -> list[Conjunctions]:
    """Split a catalogue into single conjunctions."""
    at = np.arange(len(catalogue.owner))
    return [conjunctions_at(catalogue, at == one) for one in at]


def insertion_times(core: Core, more: list[Conjunctions]) -> float:
    """Return the mean time of an insertion (s); the subscriptions are removed again."""
    watch = Stopwatch()
    for one in more:
        core.insert(one)
    took = watch.cpu_s()
    for one in more:
        core.delete(int(one.owner[0]))
    return took / len(more)


def contents(core: FairPredicate) -> tuple[dict[Any, Any], dict[int, Any]]:
    """Return the subscriptions of each predicate, and each subscription's number and size."""
    index, store = core.store.predicates, core.store
    subscribed = {
        (int(index.attribute[one]), int(index.comparison[one]), float(index.constant[one])): sorted(
            core.subscribed.of(one).tolist()
        )
        for one in range(index.bound)
        if index.references[one]
    }
    live = np.flatnonzero(store.owner[: store.bound] >= 0).tolist()
    return subscribed, {int(store.owner[one]): (one, int(store.size[one])) for one in live}


def is_incremental(size: int) -> tuple[bool, bool]:
    """Whether removal undoes an insertion, and whether an insertion changes only its own entries."""
    made = LeSubscribe(size)
    everything = made.conjunctions()
    core = FairPredicate()
    core.build(conjunctions_at(everything, np.arange(size) < size - TOUCHED))
    before, is_same, is_own = contents(core), True, True
    for one in one_by_one(conjunctions_at(everything, np.arange(size) >= size - TOUCHED)):
        core.insert(one)
        subscribed, _ = contents(core)
        changed = {key for key, mine in subscribed.items() if before[0].get(key) != mine}
        triples = zip(one.attribute.tolist(), one.comparison.tolist(), one.constant.tolist(), strict=True)
        is_own &= changed == set(triples)
        core.delete(int(one.owner[0]))
        is_same &= contents(core) == before
    return is_same, is_own


def run(scale: Scale, note: Note) -> Outcome:
    """Time insertions into each matcher in turn."""
    lines: list[dict[str, Any]] = []
    for size in SIZES[scale]:
        everything = LeSubscribe(size + INSERTED).conjunctions()
        more = one_by_one(conjunctions_at(everything, np.arange(size + INSERTED) >= size))
        cores = {name: make() for name, make in CORES.items()}
        before = {}
        for name, core in cores.items():
            core.build(conjunctions_at(everything, np.arange(size + INSERTED) < size))
            before[name] = core.bytes
            insertion_times(core, more[:2])
        times = in_rounds(
            {name: partial(insertion_times, core, more) for name, core in cores.items()}, ROUNDS
        )
        lines += [
            {
                "subscriptions": size,
                "matcher": name,
                "us per insertion": 1e6 * seconds,
                "bytes added": cores[name].bytes - before[name],
            }
            for name, seconds in typical(times).items()
        ]
        note(f"{size:,} subscriptions")
    return Outcome(lines, [_incremental(SIZES[scale][0]), _times(lines)], partial(_draw, lines))


def timed_verdicts(lines: Lines) -> list[Verdict]:
    """See `Experiment.timed_verdicts`."""
    return [_times(lines)]


def _incremental(size: int) -> Verdict:
    is_same, is_own = is_incremental(size)
    why = "the structure differs after a removal" if not is_same else "an insertion changes other predicates"
    return decided("LESUB-06", is_same and is_own, f"{TOUCHED} insertions and removals at {size:,}", why)


def _times(lines: list[dict[str, Any]]) -> Verdict:
    fair, preferred, quarantining = (line["us per insertion"] for line in lines[-3:])
    return decided(
        "LESUB-28",
        0.7 <= quarantining / preferred <= 1.4 and fair / quarantining < 1,
        f"fair {fair:.0f} us, equality preferred {preferred:.0f} us, quarantining {quarantining:.0f} us at "
        f"{lines[-1]['subscriptions']:,}",
        "most of an insertion is Python around the same few kernels",
    )


def _draw(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, axes = canvas(1, 1, "Insertion (LESUB)")
    for name in CORES:
        mine = [line for line in lines if line["matcher"] == name]
        sizes = [line["subscriptions"] for line in mine]
        axes[0, 0].plot(sizes, [line["us per insertion"] for line in mine], marker="o", label=name)
    axes[0, 0].set(xlabel="subscriptions (number)", ylabel="time per insertion (µs)", xscale="log")
    axes[0, 0].set(ylim=(0, None))
    axes[0, 0].legend()
    save(pyplot, figure, path)
