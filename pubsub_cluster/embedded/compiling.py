"""Compiles an engine's kernels in a child process, while the engine answers without them.

A thread would compete with the caller for the interpreter lock, and could not be stopped at exit.
"""

from __future__ import annotations

import atexit
import functools
import logging
import os
import subprocess
import sys
import threading

from pubsub_cluster.system.entry_points import COMPILER_MODULE
from pubsub_cluster.system.greenlets import threads_are_greenlets
from pubsub_cluster.workers.kernels import _cache, _compiler
from pubsub_cluster.workers.precompile import run_matching_kernels

log = logging.getLogger("pubsub_cluster.engine")
_lock = threading.Lock()


def is_compiling() -> bool:
    """Return whether a child is still compiling; the first call starts one if kernels are missing."""
    with _lock:
        child = _child()
        return child is not None and child.poll() is None


@functools.cache
def _child() -> subprocess.Popen[bytes] | None:
    # In an application that embeds Python, `sys.executable` may be that application.
    has_python = os.path.basename(sys.executable or "").startswith("python")
    if not has_python or threads_are_greenlets():
        return None
    if _cache.STORE.writable is None or _compiler.runs_from_cache(run_matching_kernels):
        return None
    try:
        child = subprocess.Popen(
            [sys.executable, "-P", "-m", COMPILER_MODULE],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,  # what fails there is repeated, and reported, in this process
        )
    except OSError as error:
        log.warning("cannot compile kernels in the background: %s", error)
        return None
    log.info("compiling kernels in process %d; matching in Python until it is done", child.pid)
    atexit.register(_stop, child)
    return child


def _stop(child: subprocess.Popen[bytes]) -> None:
    with child:
        child.kill()


def _exit_with_parent() -> None:
    """Wait for the pipe to close; a parent-death signal would come when the starting thread ends."""
    os.read(0, 1)
    os._exit(1)


if __name__ == "__main__":
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    run_matching_kernels()
