"""The one setting for the number of cases that generated tests run."""

import math
import os

SCALE_VARIABLE = "PUBSUB_CLUSTER_TESTS_SCALE"
SCALE = float(os.environ.get(SCALE_VARIABLE) or 0.25)


def scaled(full_count, at_least=1):
    """Return the number of cases to run. `at_least` keeps each variant where a seed also selects one."""
    return max(at_least, math.ceil(SCALE * full_count))
