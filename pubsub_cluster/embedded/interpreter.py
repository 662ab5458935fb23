"""Matching in plain Python, so that a new engine answers without loading or compiling kernels.

Without this module, a program with 100 rules and 10 events takes 2.2 times the CPU time.
"""

import time

from pubsub_cluster.base.deadline import OutOfTime, TimeSlice
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.workers.matching.plain import Batch, MatchedRows, PlainMatcher


class Interpreter:
    """Runs a `PlainMatcher` within a time limit.

    Attributes
    ----------
    spent_s : float
        CPU time of all calls.
    """

    def __init__(self) -> None:
        self.spent_s = 0.0
        self._matcher = PlainMatcher()
        self._epoch = 0

    def match(self, batch: Batch, limit_s: float, epoch: int = 0) -> MatchedRows | None:
        """Return the matches; None as soon as they are expected to take more CPU time than `limit_s`.

        `epoch` must change whenever the catalogue's rows get other numbers.
        """

        def check_count(count: int) -> None:
            if count > batch.limits.matches_per_batch_max:
                from pubsub_cluster.workers.delta.pairs import too_many_matches  # imports Numba

                raise too_many_matches(count, batch.limits.matches_per_batch_max)

        if epoch != self._epoch:
            self._matcher, self._epoch = PlainMatcher(), epoch
        self._epoch = -1  # until a known end: Ctrl-C, for example, may leave the matcher half updated
        found, started_s = None, time.thread_time()
        steps = self._matcher.steps(batch, check_count)
        try:
            with TimeSlice(limit_s):
                while next(steps) + time.thread_time() - started_s <= limit_s:
                    pass
        except StopIteration as end:
            found = end.value
        except OutOfTime:
            pass
        except PubSubError:
            self._epoch = epoch
            raise
        finally:
            self.spent_s += time.thread_time() - started_s
        self._epoch = epoch
        return found
