"""When a failed delivery is tried again, by a webhook and by `queue_consume`."""

import random

DELAYS_S = (5, 30, 120, 300, 900, 1_800, 3_600, 7_200, 14_400, 18_000, 18_000, 21_600)
"""After each failed attempt; the last one repeats.

They add up to just under a day. The first nine, those of a default queue, exceed six hours at any jitter.
"""
JITTER = 0.2


def retry_delay_s(attempt: int) -> float:
    """Return how long to wait after this attempt, counted from 1, has failed."""
    return with_jitter(DELAYS_S[min(attempt, len(DELAYS_S)) - 1])


def with_jitter(delay_s: float) -> float:
    """Shorten a delay at random, so that deliveries that failed together do not come back together."""
    return delay_s * random.uniform(1 - JITTER, 1)
