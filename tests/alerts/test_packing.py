"""Packed alerts come back unchanged, and are small."""

from collections import Counter

import numpy as np
import pytest

from pubsub_cluster.alerts import packing
from pubsub_cluster.alerts.columns import Alerts
from pubsub_cluster.alerts.packing import Packs, alert_counts, pack, unpack
from tests.support.alert_rows import rows_of


@pytest.mark.parametrize("seed", range(30))
def test_unpacking_gives_the_alerts_that_are_not_blank(monkeypatch, seed):
    monkeypatch.setattr(packing, "PACK_ALERTS_MAX", 7)
    random = np.random.default_rng(seed)
    alerts = Alerts.zeros(random.choice([0, 1, 9, 200]))
    choices = (
        [1, 2**63, 2**64 - 1],
        range(99),
        [1, 2**32 - 1],
        [2**32 - 1, 0],
        [0, -5, 2**62],
        [65_535, 65_536, 2**47],
        [1, 0, 2, 3],
        [0, -(2**63), 7],
        [b"a", b"a\0", b"b"],
    )
    for column, values in zip(alerts, choices, strict=True):
        column[:] = random.choice(np.array(values[: random.choice([1, 99])], column.dtype), alerts.size)
    alerts.since[alerts.alarm == 0], alerts.note[alerts.alarm == 0] = 0, b""
    packs, kept = pack(alerts), alerts.take(~alerts.is_blank())
    assert rows_of(unpack(packs)) == rows_of(kept)
    assert alert_counts(packs.values) == Counter(kept.queue.tolist())
    assert all(0 < unpack(Packs([1], [one])).size <= 7 for one in packs.values)


def test_the_alerts_of_one_event_take_about_ten_bytes_each():
    alerts = Alerts.zeros(100)
    alerts.queue[:], alerts.seen[:], alerts.sequence[:] = np.arange(100) % 2, 10**9, 10**10 + np.arange(100)
    assert pack(alerts).size_bytes < 1_100
