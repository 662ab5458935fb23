"""Ctrl-C ends any command at any time with exit code 130 and without a traceback."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from types import FrameType

EXIT_INTERRUPTED = 130
AGAIN_S = 0.001
_interrupted = False


def _leave(signal_number: int, frame: FrameType | None) -> None:
    """Exit immediately; used before and after the command, when there is nothing to clean up."""
    os.write(2, b"Stopped.\n")
    os._exit(EXIT_INTERRUPTED)


def _interrupt(signal_number: int, frame: FrameType | None) -> None:
    """Raise in the command, and remember it: an import may turn the exception into another one."""
    global _interrupted
    _interrupted = True
    raise KeyboardInterrupt


def _interrupt_again(unraisable: sys.UnraisableHookArgs) -> None:
    """Re-raise an interrupt that was swallowed in a callback, as happens during imports."""
    if unraisable.exc_type is KeyboardInterrupt and _interrupted:
        signal.setitimer(signal.ITIMER_REAL, AGAIN_S)
    else:
        sys.__unraisablehook__(unraisable)


def run_interruptibly(load: Callable[[], Callable[[], int]]) -> None:
    """Call `load`, which does the slow imports, run the command that it returns, and exit."""
    signal.signal(signal.SIGINT, _leave)
    run = load()
    sys.unraisablehook = _interrupt_again
    for number in (signal.SIGINT, signal.SIGALRM):
        signal.signal(number, _interrupt)
    try:
        exit_code = run()
    except BaseException:
        if not _interrupted:
            raise
        exit_code = EXIT_INTERRUPTED
        os.write(2, b"Stopped.\n")
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGINT, _leave)
    sys.exit(exit_code)
