"""Pauses Python's garbage collector. The package's lazy imports use it, so it must not import NumPy."""

from __future__ import annotations

import contextlib
import gc
from collections.abc import Iterator


@contextlib.contextmanager
def collection_paused() -> Iterator[None]:
    """Pause the garbage collector, which would scan a block's many new objects again and again."""
    if not gc.isenabled():
        yield
        return
    try:
        gc.disable()  # inside the block, or Ctrl-C right after it would leave the collector off
        yield
    finally:
        gc.enable()
