"""Log levels and formats, as a child process inherits them."""

import json
import re
import subprocess
import sys

from pubsub_cluster.system.log_setup import log_settings

CHILD = r"""
import logging
from pubsub_cluster.system.log_setup import configure_logging, event
configure_logging("child")
log = logging.getLogger("pubsub_cluster.child")
logging.getLogger("numba").debug("noise")
log.info("swap", extra=event("swapped", generation=3))
log.warning("id %s", "a\nb\x1b[2J")
raise ValueError("broken")
"""


def logged(level: str, log_format: str) -> list[str]:
    with log_settings(level, log_format):
        done = subprocess.run([sys.executable, "-c", CHILD], capture_output=True, text=True, timeout=60)
    assert done.returncode == 1
    return done.stderr.splitlines()


def test_every_json_line_is_a_record_even_in_a_crash() -> None:
    swap, warning, crash = map(json.loads, logged("debug", "json"))
    assert swap.items() >= {"level": "info", "process": "child", "event": "swapped", "generation": 3}.items()
    assert warning["message"] == "id a\nb\x1b[2J"
    assert crash["exception"].endswith("ValueError: broken")


def test_text_is_filtered_by_level_and_escaped() -> None:
    assert re.fullmatch(r"\S+Z WARNING child\[\d+\] id a\\nb\\x1b\[2J", logged("warning", "text")[0])


def test_an_unknown_level_is_reported() -> None:
    assert "LOG_LEVEL=loud is ignored; use one of: debug" in logged("loud", "text")[0]
