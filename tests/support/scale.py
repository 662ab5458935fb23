"""The one setting for the number of cases that generated tests run.

Write a test's full number of cases inside `scaled`. ``PUBSUB_CLUSTER_TESTS_SCALE``, or ``SCALE=`` with make,
multiplies it, by 0.25 unless it is set. Before you lower a number, plant a few faults, and check that the
test still finds them. Hypothesis draws the same examples in every run, unless ``HYPOTHESIS_PROFILE=random``.
"""

import math
import os

SCALE_VARIABLE = "PUBSUB_CLUSTER_TESTS_SCALE"
SCALE = float(os.environ.get(SCALE_VARIABLE) or 0.25)


def scaled(full_count, at_least=1):
    """Return the number of cases to run. `at_least` keeps each variant where a seed also selects one."""
    return max(at_least, math.ceil(SCALE * full_count))
