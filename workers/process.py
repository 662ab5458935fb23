"""The worker's entry point: ``python -m pubsub_cluster.workers.process``.

It sets CPU affinity and scheduling before importing NumPy and Numba, then runs `WorkerLoop`. All of a
worker's state can be rebuilt after a restart.
"""

import argparse
import importlib
import logging

from pubsub_cluster.system.log_setup import configure_logging
from pubsub_cluster.system.process import (
    SHORT_SLICE_US,
    lasting_imports,
    leave,
    pin_to,
    run_at_low_priority,
    set_time_slice,
    tie_to_parent,
)

log = logging.getLogger("pubsub_cluster.worker")


def main(argv: list[str] | None = None) -> int:
    """Run a worker until shutdown or until the coordinator dies."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.workers.process")
    parser.add_argument("--endpoint", required=True)
    parser.add_argument("--worker", type=int, required=True)
    parser.add_argument("--parent", type=int, required=True)
    parser.add_argument("--cpu", type=int, default=None)
    parser.add_argument("--gently", action="store_true", help="start up at low CPU priority")
    options = parser.parse_args(argv)
    tie_to_parent(options.parent)
    pinned = pin_to(options.cpu)
    set_time_slice(SHORT_SLICE_US)
    configure_logging(f"worker-{options.worker}")
    if options.cpu is not None and pinned is None:
        log.warning("cannot pin to CPU %d here; running unpinned", options.cpu)

    with lasting_imports():
        if options.gently:
            run_at_low_priority(lambda: importlib.import_module("pubsub_cluster.workers.loop"))
        from pubsub_cluster.workers.loop import WorkerLoop

    return WorkerLoop(options.endpoint, options.worker, pinned, options.gently).run()


if __name__ == "__main__":
    leave(main())
