"""A pytest plugin that keeps a quarter of each test's seeds and generated examples.

It is for interpreted kernels under coverage, which are several times slower than in the runs with all cases.
"""

import math
from collections import defaultdict

import pytest
from hypothesis import settings

SHARE = 0.25
SETTINGS = "_hypothesis_internal_use_settings"  # a profile would not override a test's own settings


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    """Lower the number of examples, and deselect cases that differ from earlier ones only in `seed`."""
    for function in {item.function for item in items}:
        if own := getattr(function, SETTINGS, None):
            setattr(function, SETTINGS, settings(own, max_examples=math.ceil(SHARE * own.max_examples)))
    alike = defaultdict(list)
    for item in items:
        parameters = item.callspec.params if hasattr(item, "callspec") else {}
        if "seed" in parameters:
            alike[item.function, repr(parameters | {"seed": None})].append(item)
    dropped = [item for group in alike.values() for item in group[math.ceil(SHARE * len(group)) :]]
    config.hook.pytest_deselected(items=dropped)
    items[:] = [item for item in items if item not in dropped]
