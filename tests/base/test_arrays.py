"""Array helpers that differ between versions of NumPy."""

import numpy as np

from pubsub_cluster.base.arrays import bit_counts


def test_bits_are_counted_along_the_last_axis():
    sets = np.random.default_rng(1).integers(2**64, size=(50, 9), dtype=np.uint64)
    sets[0], sets[1] = 0, 2**64 - 1
    expected = [sum(map(int.bit_count, row)) for row in sets.tolist()]
    assert bit_counts(sets).tolist() == [bit_counts(row) for row in sets] == expected
    assert bit_counts(sets[None, :, :0]).tolist() == [[0] * 50]
