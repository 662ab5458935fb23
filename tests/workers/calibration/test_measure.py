"""The measured constants are positive and complete, and the timed kernels give correct results."""

import math

import numpy as np

from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.workers.calibration.measure import measure_steps
from pubsub_cluster.workers.kernels.matching import calibration as kernels


def test_all_constants_are_measured() -> None:
    found = measure_steps(scale=0.01)
    constants = CostConstants(**found)
    assert all(math.isfinite(value) and value > 0.0 for value in constants)


def test_timed_kernels_find_the_expected_matches() -> None:
    part, code = np.array([0, 2, 4], np.int32), np.array([0, 1, 1, 2], np.int32)
    digit = np.array([[3, 1, -1], [0, -1, 2]], np.int32)
    assert kernels.skip_tables(digit.reshape(-1), 3, part, code) == 2 + 1 + 1
    area = np.full(16, -1, np.int32)
    area[7] = 0  # the first table's half: 3 + 4 * 1
    pending = np.zeros(2, np.int64)
    multiplier = np.array([1, 4, 1, 4])
    assert kernels.probe_tables(np.abs(digit[0]), 3, part, code, multiplier, area, pending) == 1
    area = np.full(64, -1, np.int32)
    area[[1 + 4 * 1, 0 + 4 * 2, 63]] = 0  # of the cells {0, 1} and {1, 2}, four keys; two are there
    key = np.zeros(4, np.int64)
    assert kernels.probe_cells(np.array([1, 2], np.int32), 2, np.array([1, 4]), area, key) == 2
    blob = np.array([1, 0, 1, 1, 0, 0], np.int32)
    flag = np.array([1, 0], np.uint8)
    assert kernels.visit_clusters(np.array([0, 2, 4]), blob, flag, 1) == 1
    survivor = np.zeros(3, np.int32)
    columns = np.array([0, 1, 0, 0, 0, 1], np.int32)
    assert kernels.check_columns(1, columns, flag, survivor) == 2
    assert kernels.check_columns(2, columns, flag, survivor) == 1
    assert survivor[0] == 0
