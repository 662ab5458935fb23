"""The table of remembered pairs agrees with a dictionary, and no change merges more than a step."""

import numpy as np
import pytest

from pubsub_cluster.coordinator.delivery.durable.news import pairs
from pubsub_cluster.coordinator.delivery.durable.news.pairs import Pairs, PairTable

STEP, CHANGE_MAX = 128, 16


def rows_of(found):
    return sorted(zip(*(column.tolist() for column in found.pairs), strict=True))


@pytest.mark.parametrize("blank_share", [0.0, 0.5])
def test_lookups_are_right_during_long_merges_whose_steps_are_short(monkeypatch, blank_share):
    for name, value in (("STEP_PAIRS", STEP), ("RUN_LENGTH_MIN", 8), ("DIRECTORY_PAIRS_MIN", 32)):
        monkeypatch.setattr(pairs, name, value)
    merged, sizes = pairs._merged, []
    monkeypatch.setattr(
        pairs, "_merged", lambda runs: sizes.append(sum(run.size for run in runs)) or merged(runs)
    )
    random, table, model, steps = np.random.default_rng(1), PairTable(), {}, 0
    keys = np.append(random.integers(0, 2**64, 1_500, np.uint64), np.array([0, 2**64 - 1], np.uint64))
    for turn in range(700):
        added = Pairs.zeros(int(random.integers(1, CHANGE_MAX)))
        added.key[:], added.rule[:] = random.choice(keys, added.size), random.integers(0, 3, added.size)
        added.queue[:] = 1
        added.seen[:] = (turn + 1) * (random.random(added.size) >= blank_share)
        added.sequence[:] = turn * (turn > 500)
        table.put(added)
        model |= {row[:3]: row for row in zip(*(column.tolist() for column in added), strict=True)}
        model = {pair: row for pair, row in model.items() if row[3]}
        steps += table._merging is not None
        assert table.size == len(model) and len(table._runs) < 16
        if turn % 5 == 0:
            assert (
                rows_of(table.find(np.sort(keys)))
                == rows_of(table.between(0, 2**64 - 1))
                == sorted(model.values())
            )
    assert steps > 30 and len(model) > 8 * STEP and max(sizes) <= 2 * STEP
