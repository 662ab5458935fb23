"""Start a private server that ends with the benchmark."""

import contextlib
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.peers.process import EXIT_WAIT_S, DriverError

START_WAIT_S = 120.0


def private_folder(cleanup: contextlib.ExitStack) -> Path:
    """Return a temporary folder that only its owner can enter."""
    return Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="psc-peers-")))


def start[T](
    cleanup: contextlib.ExitStack,
    command: Sequence[str],
    folder: Path,
    connect: Callable[[], T | None],
    stop: signal.Signals = signal.SIGKILL,
    user: str | None = None,
) -> tuple[int, T]:
    """Run a server in `folder`; return its process id and the first result of `connect` that is not None."""
    log = folder / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, cwd=folder, user=user
        )
    cleanup.callback(process.wait, EXIT_WAIT_S)
    cleanup.callback(process.send_signal, stop)
    end_s = time.monotonic() + START_WAIT_S
    while (connection := connect()) is None:
        if process.poll() is not None or time.monotonic() > end_s:
            raise DriverError(f"{command[0]} did not start:\n{log.read_text(errors='replace')}")
        time.sleep(0.02)
    return process.pid, connection
