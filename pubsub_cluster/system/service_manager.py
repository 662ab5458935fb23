"""What systemd wants to be told: that the service is ready, and how severe each line of its log is."""

import contextlib
import logging
import os
import sys

PRIORITIES = {logging.CRITICAL: 2, logging.ERROR: 3, logging.WARNING: 4, logging.INFO: 6}  # as in syslog
DEBUG_PRIORITY = 7


def notify_ready() -> None:
    """End the start of a unit with ``Type=notify``; see sd_notify(3)."""
    import socket

    if address := os.environ.get("NOTIFY_SOCKET"):
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.sendto(b"READY=1", f"\0{address[1:]}" if address[0] == "@" else address)
        except OSError as error:
            logging.getLogger("pubsub_cluster").warning("cannot report readiness to %s: %s", address, error)


def with_priority(text: str, level: int) -> str:
    """Return a text for standard error. If that is the journal, each line begins with its priority."""
    if stream := os.environ.get("JOURNAL_STREAM"):  # it is inherited, also by processes that write elsewhere
        with contextlib.suppress(OSError, ValueError):
            found = os.fstat(sys.stderr.fileno())
            if stream == f"{found.st_dev}:{found.st_ino}":
                priority = next((one for least, one in PRIORITIES.items() if level >= least), DEBUG_PRIORITY)
                return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))
    return text
