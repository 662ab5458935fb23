"""Keeps Ctrl-C from leaving a change half applied: in a notebook, the engine is used again afterwards."""

import contextlib
import signal
import threading
from collections.abc import Iterator
from types import FrameType

from pubsub_cluster.system.process import swap_python_handler


@contextlib.contextmanager
def interrupt_deferred() -> Iterator[None]:
    """Run the handler of SIGINT after the block instead of within it."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    frames: list[FrameType | None] = []
    swap_python_handler(signal.SIGINT, lambda _, frame: frames.append(frame))
    try:
        yield
    finally:
        swap_python_handler(signal.SIGINT, handler)
        if frames:
            handler(signal.SIGINT, frames[0])
