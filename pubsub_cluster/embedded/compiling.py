"""Has missing kernels compiled in another process, while this one answers without them.

A thread would compete with the caller for the interpreter lock, and would end with a short script.
"""

import logging
import math
import subprocess
import threading
import time
from collections.abc import Callable

from pubsub_cluster.system.compilers import BACKGROUND_LOCK, compile_in_background
from pubsub_cluster.system.compiling import waits_for_kernels
from pubsub_cluster.system.greenlets import threads_are_greenlets
from pubsub_cluster.workers.kernels import _cache
from pubsub_cluster.workers.precompile import are_cached, run_matching_kernels

LOOK_INTERVAL_S = 1.0

log = logging.getLogger("pubsub_cluster.engine")
_lock = threading.Lock()
_look_at_s: dict[Callable[[], None], float] = {}  # infinite once there is nothing more to wait for
_children: list[subprocess.Popen[bytes] | None] = []  # at most one is started


def is_compiling(run: Callable[[], None] = run_matching_kernels) -> bool:
    """Return whether `run` lacks kernels that another process is compiling; start one if none is.

    After False, the caller loads the kernels, and compiles whatever is still missing.
    """
    with _lock:
        if time.monotonic() >= _look_at_s.get(run, 0.0):
            is_awaited = _can_be_helped() and not are_cached(run) and _has_compiler()
            _look_at_s[run] = time.monotonic() + LOOK_INTERVAL_S if is_awaited else math.inf
        return _look_at_s[run] < math.inf


def _can_be_helped() -> bool:
    return not (waits_for_kernels() or threads_are_greenlets() or _cache.STORE.writable is None)


def _has_compiler() -> bool:
    if any(child is not None and child.poll() is None for child in _children):
        return True
    with _cache.STORE.lock(BACKGROUND_LOCK, wait_s=0) as is_free:
        if not is_free or _children:
            return not is_free
    _children.append(child := compile_in_background(str(_cache.STORE.writable)))
    if child is not None:
        log.info("compiling kernels in process %d; matching in Python until it is done", child.pid)
    return child is not None
