"""Run a private nats-server on a free loopback port."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import orjson

from benchmarks.peers import servers
from benchmarks.peers.process import DriverError

PROGRAM = "nats-server"
SYSTEM_FOLDER = "/usr/sbin"
"""Debian installs it here, which is only on root's PATH."""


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
    with contextlib.ExitStack() as cleanup:
        folder = servers.private_folder(cleanup)
        files = ("--store_dir", str(folder), "--ports_file_dir", str(folder))
        command = (program, "--addr", "127.0.0.1", "--port", "-1", "--jetstream", *files)  # -1: any free one
        yield Server(*servers.start(cleanup, command, folder, lambda: _url(folder)))


def _url(folder: Path) -> str | None:
    """Return the address in the ports file, once that is written."""
    for path in folder.glob("*.ports"):
        with contextlib.suppress(orjson.JSONDecodeError):
            return str(orjson.loads(path.read_bytes())["nats"][0])
    return None
