"""Pauses the garbage collector, but only in our own processes: an application's threads all share it."""

import contextlib
import gc
from collections.abc import Iterator

_is_own_process = False


def claim_process() -> None:
    """Declare that this process runs one of our commands or services, and no application."""
    global _is_own_process
    _is_own_process = True


@contextlib.contextmanager
def collection_paused() -> Iterator[None]:
    """Pause the garbage collector, which would scan a block's many new objects again and again."""
    if not (_is_own_process and gc.isenabled()):
        yield
        return
    try:
        gc.disable()  # inside the block, or Ctrl-C right after it would leave the collector off
        yield
    finally:
        gc.enable()
