"""Fixtures that several fault tests use."""

from tests.support.small_disks import small_disk  # noqa: F401
