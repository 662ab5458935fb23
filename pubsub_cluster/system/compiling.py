"""What users see and can set while kernels compile: the progress on standard error, and two variables."""

import contextlib
import logging
import os
import sys

from pubsub_cluster.system.log_setup import event, logs_json

PROGRESS_VARIABLE = "PUBSUB_CLUSTER_PROGRESS"
WAIT_VARIABLE = "PUBSUB_CLUSTER_WAIT_FOR_KERNELS"
PREFIX = "pubsub-cluster: compiling kernels"
FIRST_USE = "(first use only)"
INTERVAL_S = 3.0
"""Between two lines of progress."""
BAR_WIDTH = 20
log = logging.getLogger("pubsub_cluster.worker")


def wait_for_kernels_at_start() -> None:
    """Have the clusters and engines of this process wait for their kernels, as a measurement needs."""
    os.environ[WAIT_VARIABLE] = "1"


def waits_for_kernels() -> bool:
    """Return whether missing kernels are to be compiled at once, and not in the background."""
    return os.environ.get(WAIT_VARIABLE, "0") not in ("", "0")


def progress_bar(done: int, total: int) -> str:
    """Return the text of a bar, for `report_progress`."""
    return f" [{'#' * (BAR_WIDTH * done // total):-<{BAR_WIDTH}}] {done} of {total}"


def report_progress(text: str) -> None:
    """Show `PREFIX` and a text, unless progress is switched off."""
    if os.environ.get(PROGRESS_VARIABLE) == "0":
        return
    if logs_json():
        log.warning("%s%s", PREFIX, text, extra=event("compiling"))
    else:
        write_progress(PREFIX + text)


def write_progress(line: str) -> None:
    """Write a line to standard error. On a terminal, the next line replaces an unfinished bar."""
    if sys.stderr is None:
        return
    with contextlib.suppress(OSError, ValueError):  # a closed stream must not stop matching
        if line.startswith(f"{PREFIX} [") and "-]" in line and sys.stderr.isatty():
            width = os.get_terminal_size(sys.stderr.fileno()).columns or 80
            sys.stderr.write(f"{line[1 - width :]}\r")  # a line that wraps cannot be replaced
        else:
            sys.stderr.write(f"{line}\n")
        sys.stderr.flush()
