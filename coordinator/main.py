"""Entry point of the coordinator process: ``python -m pubsub_cluster.coordinator.main``.

Used by `pubsub_cluster.Cluster` and ``pubsub-cluster start --detach``. Reads the settings as JSON from
standard input and writes one JSON line to ``--ready-fd``: the status once all workers are ready, or the
start-up error. While a long step of the start advances, spaces precede that line. Exits with 0 after a
requested stop, `CANNOT_START` after a start-up error, and another status after a failure.
"""

import argparse
import contextlib
import logging
import os
import sys
from typing import Any

import orjson

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.progress import signs_of_life_to
from pubsub_cluster.system.log_setup import configure_logging
from pubsub_cluster.system.process import lasting_imports

CANNOT_START = 3


def main(argv: list[str] | None = None) -> int:
    """Run the coordinator; return the exit status."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.coordinator.main")
    parser.add_argument("--ready-fd", type=int, required=True)
    parser.add_argument("--parent", type=int, default=None, help="stop when this process ends")
    parser.add_argument("--was-ready-fd", type=int, default=None, help="a file that gets a byte when ready")
    options = parser.parse_args(argv)
    with lasting_imports():
        import numpy.ma  # noqa: F401 - or the first `np.unique` imports it, while a client waits

        from pubsub_cluster.coordinator.config import ClusterConfig
        from pubsub_cluster.coordinator.lifecycle import run_coordinator
    configure_logging("coordinator")

    reported = False

    def report(body: dict[str, Any]) -> None:
        nonlocal reported
        if reported:
            return
        reported = True
        if "ready" in body and options.was_ready_fd is not None:
            os.write(options.was_ready_fd, b"1")
        with os.fdopen(options.ready_fd, "wb") as pipe:
            pipe.write(orjson.dumps(body) + b"\n")

    def show_life() -> None:
        if not reported:
            with contextlib.suppress(OSError):  # nobody waits any more
                os.write(options.ready_fd, b" ")

    try:
        config = ClusterConfig.from_json(orjson.loads(sys.stdin.buffer.read()))
        with signs_of_life_to(show_life):
            return run_coordinator(config, lambda found: report({"ready": found}), options.parent)
    except PubSubError as error:
        if reported:
            logging.getLogger("pubsub_cluster.coordinator").error("%s", error)
        status = 1 if reported else CANNOT_START
        report({"error": error.to_dict()})
        return status


if __name__ == "__main__":
    raise SystemExit(main())
