"""Clusters cells into groups: Forgy k-means, pairwise grouping and spanning tree (RIABOV A.2, A.3).

A group's expected waste EW is the expected number of members that receive a message they do not want. The
paper's printed recursion loses its first term while EW is 0; corrected, it gives::

    EW(G) = (p(G) * #l(G) - r(G)) / p(G),  where the reach r(G) = sum over cells c of p(c) * #l(c)

The paper's distance, the increase in expected waste when a cell joins a group, has two readings::

    mean    EW(G + c) - EW(G): per message of the group; may be negative
    total   p(G + c) * EW(G + c) - p(G) * EW(G): over all messages; never negative

With `total` and an update after every move, k-means converges to a local optimum, as the paper states. With
`mean`, or one update per pass, it may cycle and wastes more on the paper's workload. Seeded with the heaviest
cells, as in the paper, it ends worse than pairwise grouping because those cells are alike; seeded with a
pairwise grouping of them, it ends better. The better variants are the defaults and the others remain for
comparison.

With event counts as weights, sums are exact and results deterministic. Ties go to a cell's own group, then to
the lowest number.
"""

from typing import Literal, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8, U8, bit_counts

PASSES_MAX = 100
"""Pass limit of Forgy k-means. The paper has one too but does not give its value."""

SEED_CELLS = 1_000
"""Minimum number of cells grouped pairwise to seed k-means; the time is quadratic in it."""
BLOCK_CELLS = 64

Measure: TypeAlias = Literal["total", "mean"]
Start: TypeAlias = Literal["pairs", "heaviest", "growing"]
type Renewal = Literal["move", "pass"]
MEASURES: tuple[Measure, ...] = ("total", "mean")
METHODS = ("forgy", "pairwise", "spanning-tree")


class CellGrouping(NamedTuple):
    """An assignment of cells to groups.

    Attributes
    ----------
    group : int32[T]
        The group of each cell. No group is empty.
    passes : int
        Over all cells, the first assignment not counted; 0 where the method makes none.
    is_stable : bool
        Whether the last pass moved nothing.
    """

    group: I4
    passes: int = 0
    is_stable: bool = True


def form(method: str, weight: F8, bits: U8, group_count: int, measure: Measure = "total") -> CellGrouping:
    """Form groups of cells by one of `METHODS`.

    Parameters
    ----------
    method : str
    weight : float64[T]
        p(c), positive.
    bits : uint64[T, words]
        l(c): bitmaps over owners.
    group_count : int
        The most groups.
    measure : {"total", "mean"}
    """
    if method == "pairwise":
        return pairwise(weight, bits, group_count, measure)
    if method == "spanning-tree":
        return spanning_tree(weight, bits, group_count, measure)
    return forgy(weight, bits, group_count, measure)


def expected_waste(weight: F8, reach: F8, size: I8) -> F8:
    """Return each group's EW from its probability, reach and size; 0 for an empty group."""
    waste: F8 = (weight * size - reach) / np.where(weight > 0, weight, 1.0)
    return waste


def _waste(measure: Measure, weight: F8, reach: F8, size: I8) -> F8:
    """Return the waste under `measure`; distances are differences of it."""
    return expected_waste(weight, reach, size) if measure == "mean" else weight * size - reach


def forgy(
    weight: F8,
    bits: U8,
    group_count: int,
    measure: Measure = "total",
    renewal: Renewal = "move",
    start: Start = "pairs",
    passes_max: int = PASSES_MAX,
) -> CellGrouping:
    """Form groups by Forgy k-means (RIABOV A.2).

    Some cells seed the groups and the rest join the closest. Each pass then moves every cell to its closest
    group, unless that would empty its own.

    Parameters
    ----------
    weight, bits, group_count, measure
        As for `form`; the heaviest cells first.
    renewal : {"move", "pass"}
        Update groups after each move (a cell's own group is evaluated without it) or after each pass (with
        it).
    start : {"pairs", "heaviest", "growing"}
        ``pairs`` seeds by pairwise grouping of the first ``max(SEED_CELLS, 2 * group_count)`` cells.
        ``heaviest`` seeds each group with one cell, as in the paper. ``growing`` does too, but updates the
        groups as each remaining cell joins.
    passes_max : int
    """
    if group_count >= len(weight):
        return CellGrouping(np.arange(len(weight), dtype=np.int32))
    founded = np.arange(group_count, dtype=np.int32)
    if start == "pairs":
        first = slice(max(SEED_CELLS, 2 * group_count))
        founded = pairwise(weight[first], bits[first], group_count, measure).group
    state = _KMeansState(weight, bits, founded, measure, start == "growing")
    for passes in range(1, passes_max + 1):
        left = np.bincount(state.group, minlength=group_count)
        closest = state.closest_of(np.arange(len(weight))) if renewal == "pass" else None
        moves: list[tuple[int, int]] = []
        for cell in range(len(weight)):
            own = int(state.group[cell])
            if left[own] == 1:
                continue
            new = state.closest(cell) if closest is None else int(closest[cell])
            if new == own:
                continue
            left[own] -= 1
            left[new] += 1
            moves.append((cell, new))
            if renewal == "move":
                state.renew([(cell, new)])
        if renewal == "pass":
            state.renew(moves)
        if not moves:
            return CellGrouping(state.group, passes)
    return CellGrouping(state.group, passes_max, False)


class _KMeansState:
    """The state of Forgy k-means: each group's cells, members, probability and reach.

    Parameters
    ----------
    weight, bits, measure
        As for `form`.
    founded : int32[k]
        The groups of the first cells, each of which has some; the others join the closest.
    is_growing : bool
        Whether each of the others is in its group when the next one looks for the closest.
    """

    def __init__(self, weight: F8, bits: U8, founded: I4, measure: Measure, is_growing: bool) -> None:
        self._weight, self._bits, self._measure = weight, bits, measure
        self._reach = weight * bit_counts(bits)
        count = int(founded.max()) + 1
        self._members = group_members(bits[: len(founded)], founded)
        self._size = bit_counts(self._members)
        self._group_weight: F8 = np.bincount(founded, weight[: len(founded)], count).astype(np.float64)
        self._group_reach: F8 = np.bincount(founded, self._reach[: len(founded)], count).astype(np.float64)
        self.group = np.full(len(weight), -1, np.int32)
        self.group[: len(founded)] = founded
        others = np.arange(len(founded), len(weight))
        for cells in others[:, None] if is_growing else others[None]:
            self.renew(list(zip(cells.tolist(), self.closest_of(cells).tolist(), strict=True)))

    def closest_of(self, cells: I8) -> I8:
        """Return the closest group of each of some cells, all groups as they are: a cell's own with it."""
        found = np.empty(len(cells), np.int64)
        for first in range(0, len(cells), BLOCK_CELLS):
            block = cells[first : first + BLOCK_CELLS]
            distances = self._distances(block)
            own = self.group[block]
            stays = (own >= 0) & (distances[np.arange(len(block)), own] <= distances.min(axis=1))
            found[first : first + len(block)] = np.where(stays, own, np.argmin(distances, axis=1))
        return found

    def _distances(self, cells: I8) -> F8:
        """Return the distances of cells from all groups as they are: float64[cells, n]."""
        joint = bit_counts(self._members | self._bits[cells][:, None])
        return self._increase(cells[:, None], joint, self._size, self._group_weight, self._group_reach)

    def _increase(self, cells: I8, joint: I8, size: I8, weight: F8, reach: F8) -> F8:
        """Return the increase in waste when cells join groups, which then have `joint` members."""
        after = _waste(self._measure, weight + self._weight[cells], reach + self._reach[cells], joint)
        found: F8 = after - _waste(self._measure, weight, reach, size)
        return found

    def closest(self, cell: int) -> int:
        """Return a cell's closest group, evaluating its own group without it."""
        own = int(self.group[cell])
        others = np.flatnonzero(self.group == own)
        members = np.bitwise_or.reduce(self._bits[others[others != cell]], axis=0)
        one = np.array([cell])
        distances = self._distances(one)[0]
        distances[own] = self._increase(
            one,
            bit_counts(members | self._bits[one]),
            bit_counts(members),
            self._group_weight[own : own + 1] - self._weight[cell],
            self._group_reach[own : own + 1] - self._reach[cell],
        )[0]
        best = int(np.argmin(distances))
        return best if distances[best] < distances[own] else own

    def renew(self, moves: list[tuple[int, int]]) -> None:
        """Move cells and recompute the affected groups."""
        touched = {int(self.group[cell]) for cell, _ in moves} | {new for _, new in moves}
        for cell, new in moves:
            self.group[cell] = new
        for number in touched - {-1}:
            cells = np.flatnonzero(self.group == number)
            self._members[number] = np.bitwise_or.reduce(self._bits[cells], axis=0)
            self._size[number] = bit_counts(self._members[number])
            self._group_weight[number] = self._weight[cells].sum()
            self._group_reach[number] = self._reach[cells].sum()


def _pair_distances(measure: Measure, number: int, weight: F8, reach: F8, bits: U8, size: I8) -> F8:
    """Return the distances of one group from all, itself included.

    The paper has no distance of two groups. With `total` it is the increase of all waste; with `mean` it is
    EW(both) less the larger EW, which is the paper's where one is a cell.
    """
    waste = _waste(measure, weight, reach, size)
    before = np.maximum(waste, waste[number]) if measure == "mean" else waste + waste[number]
    union = size[number] + size - bit_counts(bits & bits[number])
    found: F8 = _waste(measure, weight + weight[number], reach + reach[number], union) - before
    return found


def pairwise(weight: F8, bits: U8, group_count: int, measure: Measure = "total") -> CellGrouping:
    """Form groups by repeatedly merging the closest two (RIABOV A.3).

    A merged pair keeps the lower number. Parameters are those of `form`.
    """
    pairs = _Pairs(weight, bits, measure)
    for _ in range(len(weight) - group_count):
        pairs.join()
    return CellGrouping(_numbered(pairs.first_of))


class _Pairs:
    """The state of pairwise grouping: groups by first cell, each with its closest higher-numbered group."""

    def __init__(self, weight: F8, bits: U8, measure: Measure) -> None:
        self._measure = measure
        self._bits, self._weight = bits.copy(), weight.copy()
        self._size = bit_counts(bits)
        self._reach = weight * self._size
        self._is_there = np.ones(len(weight), np.bool_)
        self.first_of = np.arange(len(weight), dtype=np.int32)
        self._partner = np.full(len(weight), -1, np.int64)
        self._distance = np.full(len(weight), np.inf)
        for number in range(len(weight)):
            self._look_up(number, self._distances(number))

    def _distances(self, number: int) -> F8:
        """Return the distances of one group from all; infinite from itself and from what is not there."""
        found = _pair_distances(self._measure, number, self._weight, self._reach, self._bits, self._size)
        found[~self._is_there] = np.inf
        found[number] = np.inf
        return found

    def _look_up(self, number: int, distances: F8) -> None:
        later = distances[number + 1 :]
        at = int(np.argmin(later)) if len(later) else 0
        is_any = len(later) > 0 and later[at] < np.inf
        self._partner[number] = number + 1 + at if is_any else -1
        self._distance[number] = later[at] if is_any else np.inf

    def join(self) -> None:
        """Join the closest two."""
        first = int(np.argmin(self._distance))
        second = int(self._partner[first])
        self._bits[first] |= self._bits[second]
        self._size[first] = bit_counts(self._bits[first])
        self._weight[first] += self._weight[second]
        self._reach[first] += self._reach[second]
        self._is_there[second] = False
        self._distance[second] = np.inf
        self.first_of[self.first_of == second] = first
        distances = self._distances(first)
        self._look_up(first, distances)
        lost = self._is_there & ((self._partner == first) | (self._partner == second))
        lost[first] = False
        is_tie = (distances == self._distance) & (first < self._partner)
        closer = self._is_there & ~lost & ((distances < self._distance) | is_tie)
        closer[first:] = False
        self._partner[closer], self._distance[closer] = first, distances[closer]
        for number in np.flatnonzero(lost).tolist():
            self._look_up(number, self._distances(number))


def spanning_tree(weight: F8, bits: U8, group_count: int, measure: Measure = "total") -> CellGrouping:
    """Form groups by a minimum spanning tree (RIABOV A.3); parameters are those of `form`.

    Edges are added by increasing distance until `group_count` components remain. Ties are broken by cell
    order, so the tree is unique and Prim's algorithm can find it in linear memory.
    """
    count = len(weight)
    size = bit_counts(bits)
    reach = weight * size
    best, parent = np.full(count, np.inf), np.full(count, -1)
    is_out = np.ones(count, np.bool_)
    edges: list[tuple[float, int, int]] = []
    newest = 0
    for _ in range(count - 1):
        is_out[newest] = False
        distance = _pair_distances(measure, newest, weight, reach, bits, size)
        is_closer = (distance < best) | ((distance == best) & _is_before(newest, parent))
        best[is_closer], parent[is_closer] = distance[is_closer], newest
        out = np.flatnonzero(is_out)
        near = out[best[out] == best[out].min()]
        edge = min((min(one, int(parent[one])), max(one, int(parent[one])), one) for one in near.tolist())
        newest = edge[2]
        edges.append((float(best[newest]), edge[0], edge[1]))
    first_of = np.arange(count, dtype=np.int32)
    for _, one, other in sorted(edges)[: max(count - group_count, 0)]:
        low, high = sorted((int(first_of[one]), int(first_of[other])))
        first_of[first_of == high] = low
    return CellGrouping(_numbered(first_of))


def _is_before(cell: int, parent: I8) -> npt.NDArray[np.bool_]:
    """Return where the edge to `cell` comes before that of the same distance to `parent`.

    For an end e: (min(e, cell), max(e, cell)) < (min(e, parent), max(e, parent)) exactly where cell < parent.
    """
    found: npt.NDArray[np.bool_] = cell < parent
    return found


def _numbered(first_of: I4) -> I4:
    """Return groups numbered in the order of their first cells."""
    found: I4 = np.unique(first_of, return_inverse=True)[1].astype(np.int32)
    return found


def group_members(bits: U8, group: I4) -> U8:
    """Return the members of groups, the unions of their cells': uint64[n, words]."""
    found = np.zeros((int(group.max(initial=-1)) + 1, bits.shape[1]), np.uint64)
    for one, number in zip(bits, group.tolist(), strict=True):
        found[number] |= one
    return found
