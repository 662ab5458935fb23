"""The signals that Windows lacks. This module loads before Ctrl-C is handled, so it imports little."""

import signal
from collections.abc import Callable
from types import FrameType

from pubsub_cluster.system.platforms import IS_WINDOWS


def hold_reload(on: bool) -> None:
    """Say whether SIGHUP waits, in this thread and in the threads and processes that it starts.

    Until `process.on_reload`, the signal would end a process, and systemd would take that for a clean stop.
    """
    if not IS_WINDOWS:
        signal.pthread_sigmask(signal.SIG_BLOCK if on else signal.SIG_UNBLOCK, {signal.SIGHUP})


def on_alarm(handle: Callable[[int, FrameType | None], None]) -> None:
    """Set the handler of `repeat_alarm`."""
    if not IS_WINDOWS:
        signal.signal(signal.SIGALRM, handle)


def repeat_alarm(interval_s: float) -> None:
    """Interrupt the main thread at this interval; 0 ends that."""
    if not IS_WINDOWS:
        signal.setitimer(signal.ITIMER_REAL, interval_s, interval_s)
