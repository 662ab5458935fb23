"""LIVE-DRIFT: the subscriptions move to other attributes, and then the events move to popular values.

A subscription has two fixed and three free equalities on 16 of the 32 attributes. Its replacement uses the
other 16, and every second replacement wants one of two popular values on both fixed attributes. Events are
uniform until the skew, after which they have only those values there.
"""

import numpy as np

from pubsub_cluster.papers.common.workloads import draw
from pubsub_cluster.papers.common.workloads.rules import Domain, Events, Rules, interval_rules

HALF, FIXED, PREDICATES = 16, 2, 5
VALUES, POPULAR_VALUES = 35, 2
DOMAINS = tuple(Domain(f"a{number}") for number in range(2 * HALF))
SEED = 1


def rules(count: int, is_moved: bool) -> Rules:
    """Return the subscriptions before or after the schema drift."""
    first = count if is_moved else 0
    attribute = np.empty((count, PREDICATES), np.int32)
    attribute[:, :FIXED] = np.arange(FIXED)
    free = draw.words(SEED, 1, first, count, HALF - FIXED)
    attribute[:, FIXED:] = draw.distinct(free, PREDICATES - FIXED) + FIXED
    word = draw.words(SEED, 2, first, count, PREDICATES)
    value = draw.below(word, VALUES)
    if is_moved:
        attribute += HALF
        value[::2, :FIXED] = draw.below(word[::2, :FIXED], POPULAR_VALUES)
    start = np.arange(count + 1, dtype=np.int64) * PREDICATES
    return interval_rules(DOMAINS, attribute.ravel(), value.ravel(), value.ravel(), start)


def events(count: int, is_skewed: bool) -> Events:
    """Return events before or after the skew."""
    word = draw.words(SEED, 3, 0, count, len(DOMAINS))
    value = draw.below(word, VALUES)
    if is_skewed:
        value[:, HALF : HALF + FIXED] = draw.below(word[:, HALF : HALF + FIXED], POPULAR_VALUES)
    return Events(DOMAINS, value)
