"""Runs a server process on loopback for the length of a test."""

import contextlib
import socket
import subprocess
import time

HOST = "127.0.0.1"
START_S_MAX = 180


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]


@contextlib.contextmanager
def serving(command, port, folder, env=None):
    """Start `command` in `folder` and yield its process once it listens on `port`."""
    log = folder / "server.log"
    with log.open("ab") as file:
        process = subprocess.Popen(command, cwd=folder, env=env, stdout=file, stderr=file)
    try:
        deadline = time.monotonic() + START_S_MAX
        while not _listens(port):
            assert process.poll() is None and time.monotonic() < deadline, log.read_text()
            time.sleep(0.2)
        yield process
    finally:
        process.kill()
        process.wait()


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
