"""Progress lines on standard error while kernels compile, so that a first use does not look like a hang."""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import time
from collections.abc import Callable

from pubsub_cluster.system.log_setup import event, logs_json
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, KernelStore

PROGRESS_VARIABLE = "PUBSUB_CLUSTER_PROGRESS"
PREFIX = "pubsub-cluster: compiling kernels"
INTERVAL_S = 3.0
log = logging.getLogger("pubsub_cluster.worker")


class CompileProgress:
    """Explains the first cache miss of a process, then prints at most one line per `INTERVAL_S`."""

    def __init__(self, store: KernelStore, clock: Callable[[], float] = time.monotonic) -> None:
        self._store = store
        self._clock = clock
        self._printed_s: float | None = None

    def missing(self) -> None:
        """Report that a kernel is not in the cache; this process or another will compile it."""
        if self._printed_s is not None:
            return
        store = self._store
        if store.writable is None:
            text = f" at every start: set {CACHE_VARIABLE} to a writable folder"
        else:
            text = f" into {store.writable} (first use only)"
        for folder in store.folders:
            if folder != store.writable:
                text += f"; the read-only {folder} lacks some for this CPU and version"
        for folder in filter(os.path.exists, store.ignored):
            text += f"; {folder} is ignored because of its owner or permissions"
        self._print(text)

    def compiling(self, name: str) -> None:
        """Report that this process begins to compile a kernel."""
        if self._printed_s is None or self._clock() - self._printed_s >= INTERVAL_S:
            self._print(f": {name} ...")

    def _print(self, text: str) -> None:
        self._printed_s = self._clock()
        if os.environ.get(PROGRESS_VARIABLE) == "0":
            return
        if logs_json():
            log.warning("%s%s", PREFIX, text, extra=event("compiling"))
        elif sys.stderr is not None:
            with contextlib.suppress(OSError, ValueError):  # a closed stream must not stop matching
                sys.stderr.write(f"{PREFIX}{text}\n")
                sys.stderr.flush()
