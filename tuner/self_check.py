"""Verifies a running cluster's matches by brute force over sampled subscriptions.

The expected result is computed from the catalogue in plain Python (`language.reference.normal_form`),
independently of layouts, deltas, kernels and encoders.
"""

import time
from typing import Any

import numpy as np

from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE, tenant_key, tenant_of
from pubsub_cluster.language.reference.normal_form import Values, form_holds
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import is_removed, window_of
from pubsub_cluster.tuner.messages import Check, Difference

DIFFERENCES_REPORTED_MAX = 8
ROWS_PER_PAUSE = 8
PAUSE_S, PAUSES_S_MAX = 0.002, 0.1
"""Pause after every `ROWS_PER_PAUSE` rows, and the total limit per event.

Even at low priority, the check could otherwise delay a worker by a whole time slice.
"""


def is_match(catalogue: CatalogueReader, row: int, values: Values, check: Check) -> bool:
    """Return whether an event matches a row as of (version, time) of the check."""
    columns = catalogue.columns
    if bool(is_removed(columns, slice(row, row + 1), check.version)[0]):
        return False
    window = window_of(columns, check.window_count, row)
    if window is not None and not window[0] <= check.now_us < window[1]:
        return False
    if tenant_key(tenant_of(catalogue.subscription_id(row))) not in values.get(TENANT_ATTRIBUTE, (0,)):
        return False
    return form_holds(catalogue.normal_form(row), values)


def check_event(
    catalogue: CatalogueReader, values: Values, check: Check, random: np.random.Generator
) -> tuple[int, list[Difference]]:
    """Verify an event's matches on randomly chosen rows.

    Up to half are rows that matched. A small catalogue is checked in full.

    Parameters
    ----------
    catalogue : CatalogueReader
    values : mapping of str to tuple
        The event, as `event_values` gives it.
    check : Check
    random : numpy.random.Generator

    Returns
    -------
    tuple of (int, list of Difference)
        The number of rows checked and the first `DIFFERENCES_REPORTED_MAX` mismatches.
    """
    answer = set(check.rows)
    differences: list[Difference] = []
    picked = _picked(check, random)
    pause_s = min(PAUSE_S, PAUSES_S_MAX * ROWS_PER_PAUSE / max(len(picked), 1))
    for number, row in enumerate(picked, 1):
        if number % ROWS_PER_PAUSE == 0:
            time.sleep(pause_s)
        expected = is_match(catalogue, row, values, check)
        if expected != (row in answer) and len(differences) < DIFFERENCES_REPORTED_MAX:
            handle = int(catalogue.columns.handle[row])
            differences.append(Difference(catalogue.subscription_id(row), handle, expected, _shown(values)))
    return len(picked), differences


def _picked(check: Check, random: np.random.Generator) -> list[int]:
    if check.total_rows <= check.row_count:
        return list(range(check.total_rows))
    matched = random.permutation(np.array(check.rows, np.int64))[: check.row_count // 2]
    others = random.integers(0, check.total_rows, check.row_count - len(matched))
    picked: list[int] = np.unique(np.concatenate([matched, others])).tolist()
    return picked


def _shown(values: Values) -> dict[str, Any]:
    return {name: list(found) for name, found in values.items() if name != TENANT_ATTRIBUTE}
