"""Compiles an engine's kernels in a child process, while the engine answers without them.

A thread would compete with the caller for the interpreter lock, and could not be stopped at exit.
"""

from __future__ import annotations

import atexit
import functools
import logging
import threading

from pubsub_cluster.system.compilers import Compilers
from pubsub_cluster.system.greenlets import threads_are_greenlets
from pubsub_cluster.workers.kernels import _cache, _compiler
from pubsub_cluster.workers.precompile import run_matching_kernels

log = logging.getLogger("pubsub_cluster.engine")
_lock = threading.Lock()


def is_compiling() -> bool:
    """Return whether a child is still compiling; the first call starts one if kernels are missing."""
    with _lock:
        return bool(_compiler_process().running())


@functools.cache
def _compiler_process() -> Compilers:
    can_help = not threads_are_greenlets() and _cache.STORE.writable is not None
    if not can_help or _compiler.runs_from_cache(run_matching_kernels):
        return Compilers(0)
    compilers = Compilers(1, ["--only-matching"])  # the other cores are the application's
    atexit.register(compilers.close)
    for pid in compilers.running():
        log.info("compiling kernels in process %d; matching in Python until it is done", pid)
    return compilers
