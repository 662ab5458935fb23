"""A keyed stream recognises a restarted clock as a queue does."""

from collections import Counter

import numpy as np
import pyarrow as pa
import pytest

from pubsub_cluster.alerts.ordering import positions_of
from pubsub_cluster.pipeline.keyed.event_rows import HASH, LANE, RANK, SCALE
from pubsub_cluster.pipeline.keyed.ordering import in_order
from pubsub_cluster.pipeline.keyed.records import RECORD


@pytest.mark.parametrize(
    ("versions", "step_s", "counting"),
    [
        ([100, 1, 2, 3, 4, 3], 1_800, [100, 3, 4]),
        ([100, 1, 2, 3, 4], 1, [100]),
        ([100, 1, 2, 2, 1, 2], 3_600, [100]),
        ([100, 1, 2, 101, 3], 3_600, [100, 101]),
    ],
)
def test_only_a_long_rising_run_is_a_new_clock(versions, step_s, counting):
    newest, found = np.zeros(0, RECORD), []
    for at, version in enumerate(versions):
        scale, rank = positions_of([version], 0)
        events = pa.record_batch({HASH: [7], LANE: [0], SCALE: scale.astype(np.int64), RANK: rank})
        order, *_, kept, renewed = in_order(events, newest, "t", 1_000 + at * step_s, Counter())
        newest = np.concatenate([kept, renewed])
        found += [version] * len(order)
    assert found == counting
