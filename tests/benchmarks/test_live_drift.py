"""The live drift benchmark checks each reply against the subscriptions of its version."""

from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from benchmarks.changes.churn import BATCH
from benchmarks.papers.live_drift import Traffic
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer

COUNT = 10


def reply(handles: list[int], version: int = 0) -> Any:
    offsets = np.array([0] + [len(handles)] * BATCH)
    return SimpleNamespace(
        handles=np.array(handles), offsets=offsets, counts=np.diff(offsets), version=version
    )


@pytest.mark.parametrize(("version", "right"), [(14, [3]), (15, [3, 15]), (22, [3, 15]), (23, [15])])
def test_reply_is_accepted_only_with_the_matches_of_its_version(version: int, right: list[int]) -> None:
    def verify(handles: list[int]) -> None:
        traffic = Traffic(is_skewed=False)
        traffic._keep(0, reply(handles, version))
        traffic.verify(COUNT, [reply([3])], [reply([15])])

    verify(right)
    with pytest.raises(WrongAnswer):
        verify([3] if len(right) > 1 else [3, 15])
