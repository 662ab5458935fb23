"""Watching children where pidfds are unavailable."""

import errno
import os
import select
import signal
from unittest.mock import Mock

import pytest

from pubsub_cluster.system import child_process


@pytest.mark.parametrize("error", [None, errno.ENOSYS, errno.EPERM])
def test_an_exit_is_seen_without_pidfds(error, monkeypatch):
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    if error:
        monkeypatch.setattr(os, "pidfd_open", Mock(side_effect=OSError(error, "no")), raising=False)
    monkeypatch.setattr(child_process, "child_command", lambda *_: ["sleep", "60"])
    child = child_process.Child("", [], 0)
    assert not select.select([child.exit_fd], [], [], 0.05)[0]
    child.kill()
    assert select.select([child.exit_fd], [], [], 30)[0]
    assert child.reap() == -signal.SIGKILL
