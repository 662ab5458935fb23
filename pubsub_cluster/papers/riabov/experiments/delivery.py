"""RIABOV figure 6: unicast or multicast, decided per event by a threshold, on a simulated network.

STOCK's subscribers are the nodes of a transit-stub network (`network.Network`). The T grid cells with the
greatest p(g) * #l(g) (`tuner.multicast.groups`) are grouped by Forgy k-means, pairwise grouping or a
minimum spanning tree. Each event is dropped, unicast or multicast to its cell's group (section 4). The
metric is the fraction of the possible saving (section 5.2):

    improvement = 100 * (unicast - cost) / (unicast - ideal),   ideal: a group of exactly those interested

Where the paper is silent: each event comes from one of `PUBLISHERS` random nodes, and cell probabilities
are estimated from `SAMPLE` separate events. The grid has C intervals per dimension (three for bst). `CELLS`
is the C in `CELLS_TRIED` at which Forgy saves most at t = 15 %, over all modes and group counts.

There are two cell-to-group distances (`tuner.multicast.clustering`). ``mean`` is the increase in waste per
message, with Forgy's groups updated once per pass; it is our reading of appendix A.2 and decides the
verdicts. ``total`` is the increase in total expected waste, updated after each move, as in the product. The
initial assignment is likewise done at once or incrementally. Both start from the n heaviest cells, as the
paper does and the product does not. Costs assume dense-mode multicast, as in the paper; application-level
multicast is also reported. See `figure6` for other interpretations.
"""

import itertools
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I8, U8
from pubsub_cluster.papers.common.experiments.outcome import Note, Scale
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.riabov.algorithms.packed_tree import Searcher
from pubsub_cluster.papers.riabov.algorithms.s_tree import pack
from pubsub_cluster.papers.riabov.experiments.network import RECEIVERS, Bools, Network
from pubsub_cluster.papers.riabov.stock import ATTRIBUTES, MIXTURES, Stock
from pubsub_cluster.tuner.multicast.clustering import METHODS, Renewal, Start, forgy, form, group_members
from pubsub_cluster.tuner.multicast.grid import Dimension, Grid, make_grid
from pubsub_cluster.tuner.multicast.groups import (
    CATCH_ALL,
    GroupOptions,
    Interests,
    cell_members,
    cell_totals,
    keep_cells,
)
from pubsub_cluster.tuner.multicast.interest import rectangle_cells

SUBSCRIPTIONS, KEPT_CELLS = 1_000, 200
CELLS_TRIED = (4, 6, 8, 10)
CELLS = 8
PUBLISHERS = 10
SAMPLE = 20_000
GROUP_COUNTS = (11, 61)
THRESHOLDS = np.arange(101) / 100
SEEDS: dict[Scale, int] = {"small": 10, "paper": 20}
SEEDS_TRIED = 5
"""Used for the grids other than `CELLS`."""
EVENTS: dict[Scale, int] = {"small": 400, "paper": 2_000}
Reading = Literal["total", "mean"]
READINGS: tuple[Reading, ...] = ("total", "mean")
FORGY: dict[Reading, tuple[Renewal, Start]] = {"total": ("move", "growing"), "mean": ("pass", "heaviest")}
FRAMEWORKS = ("network", "application")


class Case(NamedTuple):
    """The parameters of one curve; `cells` is the paper's C."""

    framework: str
    reading: Reading
    clustering: str
    modes: int
    groups: int
    cells: int


class Groups(NamedTuple):
    """Multicast groups.

    Attributes
    ----------
    of_cell : int32[cells]
        `CATCH_ALL` for those of S_0.
    members : bool[n, receivers]
    seconds : float
        The time to form the groups.
    passes : int
        The passes of Forgy k-means.
    is_stable : bool
        Whether the last pass moved nothing.
    """

    of_cell: Any
    members: Bools
    seconds: float
    passes: int
    is_stable: bool


class Delivery(NamedTuple):
    """The fraction of the possible saving achieved at each threshold.

    Attributes
    ----------
    improvement : float64[101]
        Percent; threshold 0 to 100 %.
    missed : int
        Pairs of an event and an interested subscriber outside its group.
    seconds : float
        The time to form the groups.
    passes : int
    is_stable : bool
    """

    improvement: F8
    missed: int
    seconds: float
    passes: int
    is_stable: bool


class World:
    """One random instance: network, subscriptions, events and each event's interested receivers.

    Parameters
    ----------
    seed : int
    modes : int
    event_count : int
    network : Network, optional
        An existing network with the same seed, to reuse.
    """

    def __init__(self, seed: int, modes: int, event_count: int, network: Network | None = None) -> None:
        self.stock = Stock(subscriptions=SUBSCRIPTIONS, seed=seed, receivers=RECEIVERS, modes=modes)
        self.rectangles = self.stock.rectangles()
        self.network = network or Network(seed)
        events = self.stock.events(event_count)
        self.points = self.stock.numbers(events)
        self.interested = self.interests_in(self.points)
        random = np.random.default_rng((seed, 1))
        publishers = random.choice(RECEIVERS, PUBLISHERS, replace=False)
        self.publisher = publishers[random.integers(PUBLISHERS, size=event_count)]
        self._sample = self.stock.numbers(self.stock.events(SAMPLE, 1 << 30))

    def interests_in(self, points: F8) -> Bools:
        """Return each event's interested receivers, by an S-tree: bool[events, receivers]."""
        lo, hi = self.rectangles.lo.T, self.rectangles.hi.T
        tree = pack(np.nextafter(lo, np.inf), hi)  # open below
        stops, places, _ = Searcher(tree).places(np.ascontiguousarray(points))
        found = np.zeros((len(points), RECEIVERS), np.bool_)
        event = np.repeat(np.arange(len(points)), np.diff(stops))
        found[event, self.rectangles.receiver[tree.order[places]]] = True
        return found

    def grid(self, cells: int = CELLS) -> Grid:
        """Return the grid: equal intervals between the outermost finite ends of all rectangles (A.2)."""
        dimensions = [Dimension(ATTRIBUTES[0], np.array([0.5, 1.5]))]
        for at, name in enumerate(ATTRIBUTES[1:], 1):
            ends = np.concatenate((self.rectangles.lo[:, at], self.rectangles.hi[:, at]))
            ends = ends[np.isfinite(ends)]
            dimensions.append(Dimension(name, np.linspace(ends.min(), ends.max(), cells + 1)[1:-1]))
        return make_grid(dimensions)

    def cells_of(self, points: F8, grid: Grid) -> I8:
        """Return the cell of each publication."""
        cell = np.zeros(len(points), np.int64)
        for dimension in grid.dimensions:
            column = points[:, ATTRIBUTES.index(dimension.attribute)]
            cell = cell * dimension.cell_count + dimension.number_cells(column)
        return cell

    def interests(self, grid: Grid) -> Interests:
        """Return l(g) of all cells."""
        at = [ATTRIBUTES.index(dimension.attribute) for dimension in grid.dimensions]
        lo, hi = ([ends[:, place] for place in at] for ends in (self.rectangles.lo, self.rectangles.hi))
        blocks = list(rectangle_cells(self.rectangles.receiver, lo, hi, grid))
        names = tuple(f"{owner:04d}" for block in blocks for owner in block.owner.tolist())
        return Interests(names, np.concatenate([block.cells for block in blocks]))

    def kept(self, grid: Grid) -> tuple[Any, U8, tuple[str, ...]]:
        """Return the T cells of the greatest p(g) * #l(g), their members, and each bit's owner."""
        interests = self.interests(grid)
        weight = np.bincount(self.cells_of(self._sample, grid), minlength=grid.cell_count).astype(float)
        options = GroupOptions(max(GROUP_COUNTS), KEPT_CELLS, hyper_cells=False)
        kept = keep_cells(weight, cell_totals(interests, grid), options)
        return kept, cell_members(interests.cells, grid, kept.cell), interests.owners

    def groups(self, kept: Any, bits: U8, owners: Any, method: str, reading: Reading, count: int) -> Groups:
        """Form groups of kept cells."""
        watch = Stopwatch()
        if method == "forgy":
            formed = forgy(kept.weight, bits, count, reading, *FORGY[reading])
        else:
            formed = form(method, kept.weight, bits, count, reading)
        seconds = watch.cpu_s()
        of_cell = np.where(kept.of_cell >= 0, formed.group[kept.of_cell], CATCH_ALL)
        packed = group_members(bits, formed.group).astype("<u8").view(np.uint8)
        is_in = np.unpackbits(packed, axis=1, bitorder="little")[:, : len(owners)].astype(np.bool_)
        members = np.zeros((len(is_in), RECEIVERS), np.bool_)
        members[:, [int(name) for name in owners]] = is_in
        return Groups(of_cell, members, seconds, formed.passes, formed.is_stable)

    def costs(self, framework: str, wanted: Bools) -> F8:
        """Return each event's cost of multicast to its receivers, bool[events, receivers]."""
        if framework == "application":
            return self.network.overlay(self.publisher, wanted)
        cost = np.zeros(len(wanted))
        for publisher in np.unique(self.publisher).tolist():
            mine = self.publisher == publisher
            cost[mine] = self.network.multicast(publisher, wanted[mine])
        return cost

    def unicast_costs(self) -> F8:
        """Return each event's cost of unicast to the interested receivers."""
        distance = np.stack([self.network.paths(int(node)).distance[:RECEIVERS] for node in self.publisher])
        cost: F8 = (self.interested * distance).sum(axis=1)
        return cost

    def group_costs(self, framework: str, groups: Groups, group: Any) -> F8:
        """Return each event's cost of multicast to its group; 0 in S_0."""
        pairs, which = np.unique(np.stack((self.publisher, group)), axis=1, return_inverse=True)
        real = np.flatnonzero(pairs[1] != CATCH_ALL)
        cost = np.zeros(pairs.shape[1])
        if framework == "application":
            cost[real] = self.network.overlay(pairs[0, real], groups.members[pairs[1, real]])
        else:
            for publisher in np.unique(pairs[0, real]).tolist():
                mine = real[pairs[0, real] == publisher]
                cost[mine] = self.network.multicast(publisher, groups.members[pairs[1, mine]])
        found: F8 = cost[which.reshape(-1)]
        return found


def distribution_costs(unicast: F8, group_cost: F8, interested: I8, size: I8, threshold: float) -> F8:
    """Return each event's cost under the distribution method (RIABOV section 4).

    Parameters
    ----------
    unicast, group_cost : float64[events]
    interested : int64[events]
        The number of interested receivers.
    size : int64[events]
        Members of the event's group; 0 in S_0.
    threshold : float
        t; at 0 all events with a group are multicast.
    """
    is_multicast = (size > 0) & (interested > 0) & (interested >= threshold * size)
    return np.where(interested == 0, 0.0, np.where(is_multicast, group_cost, unicast))


def deliveries(
    world: World, cells: int = CELLS, frameworks: tuple[str, ...] = FRAMEWORKS
) -> Iterator[tuple[Case, Delivery]]:
    """Deliver all events in all cases of one grid."""
    grid = world.grid(cells)
    kept, bits, owners = world.kept(grid)
    cell = world.cells_of(world.points, grid)
    interested = world.interested.sum(axis=1, dtype=np.int64)
    unicast = world.unicast_costs()
    ideal = {framework: world.costs(framework, world.interested) for framework in frameworks}
    for reading, method, count in itertools.product(READINGS, METHODS, GROUP_COUNTS):
        groups = world.groups(kept, bits, owners, method, reading, count)
        group = groups.of_cell[cell]
        missed = int(np.count_nonzero(world.interested & ~_members_of(groups, group)))
        size = np.where(group == CATCH_ALL, 0, groups.members.sum(axis=1)[group])
        for framework in frameworks:
            cost = world.group_costs(framework, groups, group)
            total = np.array(
                [distribution_costs(unicast, cost, interested, size, float(t)).sum() for t in THRESHOLDS]
            )
            saved = 100 * (unicast.sum() - total) / (unicast.sum() - ideal[framework].sum())
            case = Case(framework, reading, method, world.stock.modes, count, cells)
            yield case, Delivery(saved, missed, groups.seconds, groups.passes, groups.is_stable)


def _members_of(groups: Groups, group: Any) -> Bools:
    """Return the members of each event's group; all receivers for S_0, which uses unicast."""
    found: Bools = groups.members[group].copy()
    found[group == CATCH_ALL] = True
    return found


def run_all(scale: Scale, note: Note) -> dict[Case, list[Delivery]]:
    """Return the deliveries of all cases, one per seed; of other grids by network multicast only."""
    found: dict[Case, list[Delivery]] = {}
    for seed in range(1, SEEDS[scale] + 1):
        network = Network(seed)
        for modes in sorted(MIXTURES):
            world = World(seed, modes, EVENTS[scale], network)
            made = list(deliveries(world))
            for cells in CELLS_TRIED if seed <= SEEDS_TRIED else ():
                made += deliveries(world, cells, FRAMEWORKS[:1]) if cells != CELLS else ()
            for case, delivery in made:
                found.setdefault(case, []).append(delivery)
        note(f"seed {seed} of {SEEDS[scale]}")
    return found


def router_entries(world: World, publishers: int, groups: Groups) -> int:
    """Return the entries of all routers: one per publisher, group and node of its tree (dense mode)."""
    drawn = np.random.default_rng(0).choice(RECEIVERS, publishers, replace=False)
    return sum(int(world.network.router_entries(int(node), groups.members).sum()) for node in drawn)


def distinct_interests(world: World, count: int) -> int:
    """Return how many sets of interested rectangles the first `count` rectangles have, over the whole space.

    Each occurs on the grid of the rectangles' ends and the points between them.
    """
    lo, hi = world.rectangles.lo[:count], world.rectangles.hi[:count]
    alike = np.zeros((1, count), np.bool_) | True
    for below, above in zip(lo.T, hi.T, strict=True):
        ends = np.unique(np.concatenate((below, above)))
        ends = ends[np.isfinite(ends)]
        # Open below: an end stands for all values from there down to the next end.
        places = np.append(ends, ends.max(initial=0.0) + 1.0)
        inside = (below < places[:, None]) & (places[:, None] <= above)
        alike = np.unique((alike[:, None, :] & inside[None]).reshape(-1, count), axis=0)
    return int(alike.any(axis=1).sum())
