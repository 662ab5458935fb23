"""Skips the tests that need Linux on other systems."""

import pytest

from pubsub_cluster.system.platforms import IS_LINUX


def needs_linux(what):
    """Return a mark for a test, a parameter or a module; `what` names the part of Linux that it needs."""
    return pytest.mark.skipif(not IS_LINUX, reason=f"needs Linux: {what}")
