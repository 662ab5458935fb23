"""The times on which verdicts rest, and their noise.

A shared host changes its speed from second to second. So matchers take turns in short rounds, and only their
ratios within a round count. A fixed piece of work, the control, follows each round. If it takes unusually
long, the round is repeated, which keeps the times of different sizes comparable too.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

import numpy as np

from pubsub_cluster.papers.common.measuring.clock import timed

CONTROL_EXCESS_MAX = 1.1
_UNSORTED = np.random.default_rng(0).random(20_000)
# Both describe the machine, so they cover all that this process has measured.
_controls_s: list[float] = []
_deviations: list[float] = []


def _control_agrees() -> bool:
    _controls_s.append(min(timed(partial(np.sort, _UNSORTED, stable=True)).cpu_s for _ in range(3)))
    return _controls_s[-1] <= CONTROL_EXCESS_MAX * float(np.median(_controls_s))


def in_rounds[K, T](contenders: Mapping[K, Callable[[], T]], rounds: int) -> dict[K, list[T]]:
    """Call the contenders in turn, and return each one's results. At most `rounds` rounds are repeated."""
    kept: list[list[T]] = []
    repeats_left = rounds
    while len(kept) < rounds:
        results = [contender() for contender in contenders.values()]
        if _control_agrees() or not repeats_left:
            kept.append(results)
        else:
            repeats_left -= 1
    return {name: [results[at] for results in kept] for at, name in enumerate(contenders)}


def typical[K](times: Mapping[K, Sequence[float]]) -> dict[K, float]:
    """Return the median of each contender's times, without what all of them gained or lost in a round."""
    logs = np.log(list(times.values()))
    if len(logs) > 1:
        logs -= (logs - np.median(logs, axis=1, keepdims=True)).mean(axis=0)
    medians = np.median(logs, axis=1, keepdims=True)
    if logs.shape[1] > 1:
        _deviations.extend(np.expm1(abs(logs - medians)).flat)
    return dict(zip(times, np.exp(medians[:, 0]).tolist(), strict=True))


def typical_cpu_s[K, T](calls: Mapping[K, Callable[[], T]], rounds: int) -> tuple[dict[K, float], dict[K, T]]:
    """Time calls in rounds; return the typical CPU seconds of each, and its last result."""
    last: dict[K, T] = {}

    def cpu_s(name: K) -> float:
        last.pop(name, None)  # frees it before the timing
        last[name], _, seconds = timed(calls[name])
        return seconds

    return typical(in_rounds({name: partial(cpu_s, name) for name in calls}, rounds)), last


def noise() -> float:
    """Return the share by which four in five times have at most differed from their typical time."""
    return round(float(np.quantile(_deviations or [0.0], 0.8)), 3)
