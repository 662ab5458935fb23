"""Packed pairs come back unchanged, and are small."""

from collections import Counter

import numpy as np
import pytest

from pubsub_cluster.alerts import packing
from pubsub_cluster.alerts.packing import Packs, pack, pair_counts, unpack
from pubsub_cluster.alerts.pairs import Pairs
from tests.support.alert_rows import rows_of


@pytest.mark.parametrize("seed", range(30))
def test_unpacking_gives_the_pairs_that_are_not_blank(monkeypatch, seed):
    monkeypatch.setattr(packing, "PACK_PAIRS_MAX", 7)
    random = np.random.default_rng(seed)
    pairs = Pairs.zeros(random.choice([0, 1, 9, 200]))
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
    for column, values in zip(pairs, choices, strict=True):
        column[:] = random.choice(np.array(values[: random.choice([1, 99])], column.dtype), pairs.size)
    pairs.since[pairs.alarm == 0], pairs.note[pairs.alarm == 0] = 0, b""
    packs, kept = pack(pairs), pairs.take(~pairs.is_blank())
    assert rows_of(unpack(packs)) == rows_of(kept)
    assert pair_counts(packs.values) == Counter(kept.queue.tolist())
    assert all(0 < unpack(Packs([1], [one])).size <= 7 for one in packs.values)


def test_the_pairs_of_one_event_take_about_ten_bytes_each():
    pairs = Pairs.zeros(100)
    pairs.queue[:], pairs.seen[:], pairs.sequence[:] = np.arange(100) % 2, 10**9, 10**10 + np.arange(100)
    assert pack(pairs).size_bytes < 1_100
