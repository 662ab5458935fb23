"""The index of rows by owner agrees with a scan."""

import numpy as np

from pubsub_cluster.registry import owner_rows


def test_rows_of_an_owner_equal_a_scan_while_the_catalogue_grows(monkeypatch):
    monkeypatch.setattr(owner_rows, "BLOCK_ROWS", 16)
    owner, index = np.random.default_rng(1).integers(-1, 6, 400).astype(np.int32), owner_rows.OwnerRows()
    steps = []
    for size in (0, 5, 16, 33, 400):
        while not index.follow(owner[:size]):
            steps.append(size)
        for number in range(7):
            expected = np.flatnonzero(owner[:size] == number).tolist()
            assert index.rows_of(owner[:size], number, len(expected)).tolist() == expected
            assert index.rows_of(owner[:size], number, len(expected) - 1) is None
    assert steps == [400] * 5
