"""Maintains the reparation power of candidate tables (RR-4089, section 4).

RP(H, C') counts the subscriptions s in clusters c of C' with nu(p_c) >= nu(p_s^H). The candidates are subsets
of their ways: all subsets for few atoms, otherwise the small ones. Also tracked are the number that would
strictly improve, their current nu and their saving. All sums are updated incrementally.

Large catalogues are sampled and the sums scaled. Each subscription has dozens of candidates and a useful
table has thousands of subscriptions, so a sample of about 100,000 is enough.
"""

import itertools
from functools import lru_cache

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.tuner.interning import mixed
from pubsub_cluster.tuner.model.configuration import SCHEMA_ATTRIBUTES_MAX
from pubsub_cluster.tuner.planner.cluster_store import Candidates
from pubsub_cluster.tuner.planner.clustering import BETTER, Clustering

SUBSETS_MAX = 64
BLOCK = 1 << 17
COUNTED_MAX = 1 << 17
"""Target sample size; sampling starts at twice this many subscriptions."""

_SAMPLE_SALT = 7


@lru_cache
def subsets(width: int) -> tuple[tuple[int, ...], ...]:
    """Return the sets of columns that are candidates: sizes from one on while there are few, pairs always.

    Parameters
    ----------
    width : int
        Atoms of a subscription.
    """
    found: list[tuple[int, ...]] = []
    for size in range(1, min(width, SCHEMA_ATTRIBUTES_MAX) + 1):
        more = list(itertools.combinations(range(width), size))
        if size > 2 and len(found) + len(more) > SUBSETS_MAX:
            break
        found += more
    return tuple(found)


class Reparation:
    """The sums of all candidate tables, by schema.

    Parameters
    ----------
    clustering : Clustering

    Attributes
    ----------
    power : int64[S]
        RP.
    mover_count : int64[S]
    checked : float64[S]
        Sum of nu(p_c) over those that would move.
    saved : float64[S]
        Sum of nu(p_c) - nu(p_s^H) over those.
    """

    def __init__(self, clustering: Clustering) -> None:
        self._clustering = clustering
        self._row: I8 = np.zeros(0, np.int64)
        self._schema_of: dict[int, I4] = {}
        self.clear()

    def clear(self) -> None:
        """Reset the sums; the sampling step is chosen at the next `add`."""
        self._step = 0
        self.power: I8 = np.zeros(0, np.int64)
        self.mover_count: I8 = np.zeros(0, np.int64)
        self.checked: F8 = np.zeros(0)
        self.saved: F8 = np.zeros(0)

    def is_outgrown(self) -> bool:
        """Return whether the catalogue has grown enough to double the sampling step."""
        return 0 < 2 * self._step <= int(self._clustering.cluster_count.sum()) // COUNTED_MAX

    def add(self, numbers: I8, sign: int = 1) -> None:
        """Add subscriptions at their current placement, or subtract them with ``sign = -1``.

        Parameters
        ----------
        numbers : int64[m]
        sign : int
        """
        if not self._step:
            self._step = max(int(self._clustering.cluster_count.sum()) // COUNTED_MAX, 1)
        if self._step > 1:  # by number, so that those that are taken out are those that were counted
            numbers = numbers[mixed(numbers, _SAMPLE_SALT) % np.uint64(self._step) == 0]
        for first in range(0, len(numbers), BLOCK):
            self._add_block(numbers[first : first + BLOCK], sign * self._step)

    def candidates(self) -> Candidates:
        """Return the sums of the schemas that could become tables."""
        clustering = self._clustering
        could = np.flatnonzero(self.mover_count > 0)
        ways = clustering.schema_way[could]
        size = (ways >= 0).sum(axis=1)
        is_slot = (size == 0) | ((size == 1) & (ways[:, 0] % 2 == 0))
        twice = ((ways[:, 1:] >= 0) & (ways[:, 1:] >> 1 == ways[:, :-1] >> 1)).any(axis=1)
        could = could[~(is_slot | twice | np.isin(could, clustering.tables))]
        ways, saved = clustering.schema_way[could], self.saved[could]
        return Candidates(
            ways, self.power[could], self.mover_count[could], saved, self.checked[could] - saved
        )

    def _add_block(self, numbers: I8, weight: int) -> None:
        clustering = self._clustering
        atom = clustering.atom[numbers]
        width = np.count_nonzero(atom >= 0, axis=1)
        now = clustering.nu_of(numbers)
        for each in np.unique(width[width > 0]).tolist():
            mine = np.flatnonzero(width == each)
            schema = self._schemas(clustering.pattern[numbers[mine]], each)
            factor = clustering.atom_nu[atom[mine, :each]]
            before = now[mine]
            for number, columns in enumerate(subsets(each)):
                nu = factor[:, columns].prod(axis=1)
                could = nu <= before / BETTER
                np.add.at(self.power, schema[could, number], weight)
                moves = nu < before * BETTER
                to, was = schema[moves, number], before[moves]
                np.add.at(self.mover_count, to, weight)
                np.add.at(self.checked, to, weight * was)
                np.add.at(self.saved, to, weight * (was - nu[moves]))

    def _schemas(self, pattern: I4, width: int) -> I4:
        """Return the schema of every candidate of some subscriptions with equally many atoms."""
        clustering, sets = self._clustering, subsets(width)
        if len(clustering.pattern_way) > len(self._row):
            self._row = np.append(self._row, np.full(len(clustering.pattern_way) - len(self._row), -1))
        known = self._schema_of.get(width, np.zeros((0, len(sets)), np.int32))
        new = np.unique(pattern[self._row[pattern] < 0])
        if len(new):
            ways = clustering.pattern_way[new]
            added = np.stack([clustering.schemas(ways[:, columns]) for columns in sets], axis=1)
            self._row[new] = len(known) + np.arange(len(new))
            self._schema_of[width] = known = np.concatenate((known, added))
        missing = len(clustering.schema_count) - len(self.power)
        if missing > 0:
            self.power = np.append(self.power, np.zeros(missing, np.int64))
            self.mover_count = np.append(self.mover_count, np.zeros(missing, np.int64))
            self.checked = np.append(self.checked, np.zeros(missing))
            self.saved = np.append(self.saved, np.zeros(missing))
        return np.asarray(known[self._row[pattern]])
