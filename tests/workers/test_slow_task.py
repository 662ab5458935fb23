"""Very many matches do not free a batch's patterns from the deadline."""

import signal

import pytest

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.workers.slow_task import LARGE_BATCH_S_MAX, as_large_batch


@pytest.mark.parametrize(("worst_s", "deadline_s"), [(0.0, LARGE_BATCH_S_MAX), (9.0, 8.0)])
def test_a_large_batch_has_the_deadline_only_if_its_patterns_are_slow(
    tmp_path, monkeypatch, worst_s, deadline_s
):
    timer = {signal.ITIMER_PROF: 8.0}
    monkeypatch.setattr(signal, "getitimer", lambda which: (timer[which], 0))
    monkeypatch.setattr(signal, "setitimer", timer.__setitem__)

    def work():
        check_deadline("a pattern", worst_s)
        return timer[signal.ITIMER_PROF]

    with (tmp_path / "lock").open("wb") as lock:
        assert as_large_batch(work, lock.fileno(), 0.5) == deadline_s
