"""RR-54: RR-4089's claim about "test networks" (the Gough and Aguilera trees), on T4.

Gough and Smith's tree is too large to build for 10,000 T4 subscriptions. Adding subscriptions never shrinks
it, so a tree of a dozen gives a lower bound.
"""

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.base.errors import CallerError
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
from pubsub_cluster.papers.lesub.algorithms.aguilera import Aguilera
from pubsub_cluster.papers.lesub.algorithms.equality_clusters import conjunctions_at
from pubsub_cluster.papers.lesub.algorithms.gough import Gough
from pubsub_cluster.papers.lesub.experiments.insertion import insertion_times, one_by_one
from pubsub_cluster.papers.rr4089.algorithms.counting import Counting
from pubsub_cluster.papers.topss.workloads import T4

SIZE = 10_000
GOUGH_SIZES = (6, 8, 10, 12, 14, 16, 18, 20)
EVENTS, INSERTED, ROUNDS = 200, 50, 5
Line = dict[str, Any]


def largest_gough(everything: Conjunctions) -> tuple[Gough, int, list[Line]]:
    """Build Gough and Smith's tree at growing sizes, until it exceeds its limit."""
    core, largest, lines = Gough(), 0, []
    for size in GOUGH_SIZES:
        watch = Stopwatch()
        try:
            core.build(conjunctions_at(everything, everything.owner < size))
        except CallerError:
            break
        largest = size
        lines.append(line("gough", size, core.bytes, 1e6 * watch.cpu_s()))
    return core, largest, lines


def line(matcher: str, size: int, stored: int, insert_us: float) -> Line:
    """Return a line of the CSV."""
    return {"matcher": matcher, "subscriptions": size, "bytes": stored, "us per insertion": insert_us}


def run(scale: Scale, note: Note) -> Outcome:
    """Run the experiment."""
    everything = T4.conjunctions(SIZE + INSERTED)
    catalogue = conjunctions_at(everything, everything.owner < SIZE)
    more = one_by_one(conjunctions_at(everything, everything.owner >= SIZE))
    note(f"test networks on T4: Gough and Smith's tree of up to {GOUGH_SIZES[-1]} subscriptions")
    _, largest, lines = largest_gough(everything)
    note(f"test networks on T4: {SIZE} subscriptions")
    counting, aguilera = Counting(), Aguilera()
    cores: dict[str, Core] = {"counting": counting, "aguilera": aguilera}
    for core in cores.values():
        core.build(catalogue)
    values = T4.events(EVENTS)
    first, second = (
        np.sort(event * SIZE + owner) for event, owner in (core.match(values) for core in cores.values())
    )
    assert np.array_equal(first, second), "two matchers disagree"
    for core in cores.values():
        insertion_times(core, more[:2])
    times = in_rounds({name: partial(insertion_times, core, more) for name, core in cores.items()}, ROUNDS)
    lines += [line(name, SIZE, cores[name].bytes, 1e6 * seconds) for name, seconds in typical(times).items()]
    return Outcome(lines, decide(lines, largest), lambda path: draw(lines, path))


def timed_verdicts(lines: Lines) -> list[Verdict]:
    """See `Experiment.timed_verdicts`."""
    return decide(lines, max(one["subscriptions"] for one in lines if one["matcher"] == "gough"))


def decide(lines: list[Line], largest: int) -> list[Verdict]:
    """Decide RR-54."""
    by_name = {one["matcher"]: one for one in lines}  # the largest of Gough and Smith's trees
    gough, aguilera, counting = (by_name[name] for name in ("gough", "aguilera", "counting"))
    is_larger = counting["bytes"] < min(gough["bytes"], aguilera["bytes"])
    is_slower = counting["us per insertion"] < min(gough["us per insertion"], aguilera["us per insertion"])
    return [
        decided(
            "RR-54",
            is_larger and is_slower,
            f"bytes: counting {counting['bytes']}, Aguilera {aguilera['bytes']}, Gough at least "
            f"{gough['bytes']} (at {largest} subscriptions; it is refused for more); insertion: counting "
            f"{counting['us per insertion']:.0f} us, Aguilera {aguilera['us per insertion']:.0f} us, Gough "
            f"at least {gough['us per insertion']:.0f} us",
            f"bytes above counting's: {is_larger}; insertion time above counting's: {is_slower}",
        )
    ]


def draw(lines: list[Line], path: Path) -> None:
    """Draw bytes and insertion time."""
    pyplot, figure, axes = canvas(1, 2, "RR-4089, section 5: test networks on T4")
    names = [f"{one['matcher']}, {one['subscriptions']}" for one in lines]
    for axis, what in zip(axes[0], ("bytes", "us per insertion"), strict=True):
        axis.plot([one[what] for one in lines], names, "o")
        axis.set(xscale="log", xlabel=what if what == "bytes" else "time per insertion (us)")
        axis.set_ylabel("matcher, subscriptions")
    save(pyplot, figure, path)
