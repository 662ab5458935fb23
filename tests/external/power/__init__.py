"""Starts on what a power loss could leave."""

import pytest

pytest.register_assert_rewrite("tests.external.power.promises")
