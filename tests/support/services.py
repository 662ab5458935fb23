"""Runs `start` as a service manager does: in the foreground, with its output in a file."""

import contextlib
import subprocess
import sys

from tests.support.clusters import WAIT_S_MAX, wait_until

COMMAND = [sys.executable, "-m", "pubsub_cluster.cli"]


@contextlib.contextmanager
def started(command, log, env=None):
    """Yield the process once it is ready, and end it with SIGTERM."""
    with log.open("wb") as file:
        options = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, "start_new_session": True}
        process = subprocess.Popen(command, env=env, **options)
    try:
        wait_until(lambda: process.poll() is not None or "READY" in log.read_text(), "the service is ready")
        assert process.poll() is None, log.read_text()
        yield process
        process.terminate()
        process.wait(WAIT_S_MAX)
    finally:
        process.kill()
        process.wait()
