"""Run a private nats-server on a free loopback port."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import orjson

from benchmarks.peers.process import DriverError

PROGRAM = "nats-server"
SYSTEM_FOLDER = "/usr/sbin"
"""Debian installs it here, which is only on root's PATH."""
START_WAIT_S = 30.0


class Server(NamedTuple):
    """A running server."""

    pid: int
    url: str


def find() -> str:
    """Return the program's path; raise `DriverError` if it is not installed."""
    if found := shutil.which(PROGRAM) or shutil.which(PROGRAM, path=SYSTEM_FOLDER):
        return found
    raise DriverError(
        f"{PROGRAM} is not on the PATH: install it (apt install {PROGRAM}), or select other runs"
    )


@contextlib.contextmanager
def running() -> Iterator[Server]:
    """Start a server with JetStream in a temporary folder."""
    program = find()
    with tempfile.TemporaryDirectory(prefix="psc-peers-") as folder:
        log = Path(folder, "log")
        files = ("--store_dir", folder, "--ports_file_dir", folder)
        command = (program, "--addr", "127.0.0.1", "--port", "-1", "--jetstream", *files)  # -1: any free one
        with (
            log.open("wb") as output,
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process,
        ):
            try:
                end_s = time.monotonic() + START_WAIT_S
                while not (url := _url(Path(folder))):
                    if process.poll() is not None or time.monotonic() > end_s:
                        raise DriverError(f"{PROGRAM} did not start:\n{log.read_text(errors='replace')}")
                    time.sleep(0.02)
                yield Server(process.pid, url)
            finally:
                process.kill()


def _url(folder: Path) -> str | None:
    """Return the address in the ports file, once that is written."""
    for path in folder.glob("*.ports"):
        with contextlib.suppress(orjson.JSONDecodeError):
            return str(orjson.loads(path.read_bytes())["nats"][0])
    return None
