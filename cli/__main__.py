"""The `pubsub-cluster` command, also as ``python -m pubsub_cluster.cli``.

The commands are imported only after the Ctrl-C handler is installed.
"""

from collections.abc import Callable

from pubsub_cluster.cli.interrupts import run_interruptibly


def _load() -> Callable[[], int]:
    from pubsub_cluster.base.collector import claim_process
    from pubsub_cluster.cli.main import run

    claim_process()
    return run


def main() -> None:
    """Entry point of the console script."""
    run_interruptibly(_load)


if __name__ == "__main__":
    main()
