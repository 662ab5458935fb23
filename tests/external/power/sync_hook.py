"""Stops each sync of the processes that a test starts, until its `Disk` has taken note. It needs gcc."""

import os
import socket
import subprocess
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest


@contextmanager
def hooked(disk, scratch):
    """Yield a dictionary for what to call, once, in place of the next sync of a relative path."""
    library, address, instead = scratch / "sync_hook.so", scratch / "hook.sock", {}
    source = Path(__file__).with_suffix(".c")
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    with socket.socket(socket.AF_UNIX) as listener, pytest.MonkeyPatch.context() as patch:
        listener.bind(str(address))
        listener.listen(64)
        (server := threading.Thread(target=_serve, args=(listener, disk, instead), daemon=True)).start()
        for name, value in {"LD_PRELOAD": library, "POWER_ROOT": disk.root, "POWER_SOCKET": address}.items():
            patch.setenv(name, str(value))
        try:
            yield instead
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            server.join(60)


def _serve(listener, disk, instead):
    while True:
        try:
            channel, _ = listener.accept()
        except OSError:
            return
        with channel, suppress(FileNotFoundError, ProcessLookupError, ConnectionError):  # it was killed
            if not (request := channel.recv(64)):
                continue
            link = "/proc/{}/fd/{}".format(*map(int, request.split()))
            if replacement := instead.pop(os.path.relpath(os.readlink(link), disk.root), None):
                replacement()
                continue
            disk.sync(link)
            channel.send(b"\n")
            channel.recv(1)  # the real sync has ended
