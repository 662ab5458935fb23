"""Starts on what a power loss could leave.

The tests stop a cluster or a stream at each sync, and build *images* of what the disk could hold then: only
synced data, torn pages, or names in any order. They start on each image, and check all that had been
confirmed. The syncs pass through a preloaded library, so they need gcc, but not root.
"""

import pytest

pytest.register_assert_rewrite("tests.external.power.promises")
