"""HT-*: all workloads of Qian et al., H-Tree, section 5, as columns of ranges (`algorithms.ranges`).

One generator serves all figures. A subscription constrains k of m attributes, chosen uniformly or by Zipf's
law. A range has width w and a uniform, normal or Pareto centre, or two random ends. Values are 14-bit
integers in int16, so 5 million subscriptions of 25 ranges take 750 MB. The uniform case equals
`workloads.htree`. Events have uniform values for all attributes, except that one in `planted_every` is
built to match a subscription.

"Mean 0.5 and scale 2" of Pareto are read as x_m = 0.5 and alpha = 2; a quarter lies above 1 and counts as 1.
`UNCLIPPED` is the other reading, in which those ranges lie beyond the events.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8, I2
from pubsub_cluster.papers.common.workloads import draw
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges, equal_sized
from pubsub_cluster.papers.htree.workloads import PLANTED_EVERY, RESOLUTION, STEP, chosen_attributes

NORMAL_MEAN, NORMAL_VARIANCE = 0.5, 0.02
PARETO_LEAST, PARETO_ALPHA = 0.5, 2.0
UNCLIPPED = "pareto, unclipped"
UNCLIPPED_CODES = 2 * RESOLUTION
"""All that int16 holds. Larger values would fall into the same cell as the last, converted or not."""


def even_share(value: float) -> float:
    """Return F of the uniform distribution."""
    return min(max(value, 0.0), 1.0)


def normal_share(value: float) -> float:
    """Return F of the normal distribution (HTREE (1))."""
    return 0.5 * (1.0 + math.erf((value - NORMAL_MEAN) / math.sqrt(2.0 * NORMAL_VARIANCE)))


def pareto_share(value: float) -> float:
    """Return F of the Pareto distribution (HTREE (3))."""
    return 1.0 - (PARETO_LEAST / value) ** PARETO_ALPHA if value >= PARETO_LEAST else 0.0


SHARES: dict[str, Callable[[float], float]] = {
    "uniform": even_share,
    "normal": normal_share,
    "pareto": pareto_share,
    UNCLIPPED: pareto_share,
}


def share_below(distribution: str) -> F8:
    """Return F at the upper edge of each value that a range can have."""
    share = SHARES[distribution]
    codes = UNCLIPPED_CODES if distribution == UNCLIPPED else RESOLUTION
    return np.array([share((code + 1) / RESOLUTION) for code in range(codes)])


@dataclass(frozen=True)
class RangeWorkload:
    """Subscriptions of k ranges, and events.

    Attributes
    ----------
    subscriptions : int
    attributes : int
        m.
    constrained : int
        k.
    width : float
        w, of a domain of 1.
    zipf : float
        a: attribute number i is chosen with weight (i + 1)^-a; 0: uniformly.
    values : {"uniform", "normal", "pareto", "pareto, unclipped"}
        Of centres.
    is_random_width : bool
        Both ends are uniform; `width` and `values` are then ignored.
    seed : int
    """

    subscriptions: int
    attributes: int = 50
    constrained: int = 20
    width: float = 0.1
    zipf: float = 0.0
    values: str = "uniform"
    is_random_width: bool = False
    seed: int = 1

    def ranges(self) -> Ranges:
        """Draw all subscriptions: int16 columns."""
        shape = self.subscriptions, self.constrained
        attribute, lo, hi = (np.empty(shape, np.int16) for _ in range(3))
        for first in range(0, self.subscriptions, STEP):
            stop = min(first + STEP, self.subscriptions)
            attribute[first:stop], lo[first:stop], hi[first:stop] = self._sides(first, stop)
        return equal_sized(attribute, lo, hi)

    def events(self, count: int, planted_every: int = PLANTED_EVERY) -> I2:
        """Draw events: int16[count, attributes]."""
        found = draw.below(draw.words(self.seed, 3, 0, count, self.attributes), RESOLUTION).astype(np.int16)
        for event in range(0, count, planted_every):
            row = event * 7_919 % self.subscriptions
            attribute, lo, hi = self._sides(row, row + 1)
            found[event, attribute[0]] = (lo[0].astype(np.int32) + hi[0]) // 2
        return found

    def popularity(self) -> F8:
        """Return the share of the subscriptions that have a range on each attribute, by a sample."""
        attribute = self._attributes(0, min(self.subscriptions, 1 << 14))
        return np.bincount(attribute.reshape(-1), minlength=self.attributes) / len(attribute)

    def _attributes(self, first: int, stop: int) -> Any:
        word = draw.words(self.seed, 1, first, stop - first, self.attributes)
        return chosen_attributes(word, self.constrained, self.zipf)

    def _sides(self, first: int, stop: int) -> tuple[Any, Any, Any]:
        """Return attributes and ends of the ranges of subscriptions [first, stop)."""
        attribute = self._attributes(first, stop)
        word = draw.words(self.seed, 2, first, stop - first, self.constrained)
        width = round(self.width * RESOLUTION)
        if self.is_random_width:
            one = draw.below(word, RESOLUTION)
            other = draw.below(draw.words(self.seed, 4, first, stop - first, self.constrained), RESOLUTION)
            return attribute, np.minimum(one, other), np.maximum(one, other)
        if self.values == "uniform":
            even = draw.below(word, RESOLUTION - width)
            return attribute, even, even + width
        below = share_below(self.values)
        lo = np.searchsorted(below, draw.uniform(word)) - width // 2
        hi = lo + width
        return attribute, np.maximum(lo, 0), np.minimum(hi, len(below) - 1)
