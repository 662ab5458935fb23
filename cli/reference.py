"""The released name of ``python -m docgen.commands``."""

from pubsub_cluster.base.checkout import run_from_checkout

if __name__ == "__main__":
    run_from_checkout("docgen.commands")
