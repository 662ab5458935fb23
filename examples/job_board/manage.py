"""Django's commands, and the site's own: `demo`, `relay` and `mailer`."""

import os
import sys
import threading

from django.core.management import execute_from_command_line


def end_with_demo() -> None:
    """`demo` holds the other end of the input, which closes even if it is killed."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


if __name__ == "__main__":
    if os.environ.get("JOB_BOARD_IN_DEMO"):
        threading.Thread(target=end_with_demo, daemon=True).start()
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "board.settings")
    execute_from_command_line(sys.argv)
