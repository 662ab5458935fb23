"""Progress lines on standard error while kernels compile, so that a first use does not look like a hang."""

import os
import time
from collections.abc import Callable

from pubsub_cluster.system.compiling import FIRST_USE, INTERVAL_S, report_progress
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, KernelStore


def cache_note(store: KernelStore) -> str:
    """Say where missing kernels will be stored, and why other folders did not have them."""
    if store.writable is None:
        text = f" at every start: set {CACHE_VARIABLE} to a writable folder"
    else:
        text = f" into {store.writable} {FIRST_USE}"
    for folder in store.folders:
        if folder != store.writable:
            text += f"; the read-only {folder} lacks some for this CPU and version"
    for folder in filter(os.path.exists, store.ignored):
        text += f"; {folder} is ignored because of its owner or permissions"
    return text


class CompileProgress:
    """Explains the first cache miss of a process, then prints at most one line per `INTERVAL_S`."""

    def __init__(self, store: KernelStore, clock: Callable[[], float] = time.monotonic) -> None:
        self.is_hidden = False
        self._store = store
        self._clock = clock
        self._printed_s: float | None = None

    def missing(self) -> None:
        """Report that a kernel is not in the cache; this process or another will compile it."""
        if self._printed_s is None:
            self._print(cache_note(self._store))

    def compiling(self, name: str) -> None:
        """Report that this process begins to compile a kernel."""
        if self._printed_s is None or self._clock() - self._printed_s >= INTERVAL_S:
            self._print(f": {name} ...")

    def _print(self, text: str) -> None:
        self._printed_s = self._clock()
        if not self.is_hidden:
            report_progress(text)
