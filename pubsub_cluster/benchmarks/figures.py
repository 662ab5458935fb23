"""The released name of ``python -m benchmarks.figures``."""

from pubsub_cluster.base.checkout import run_from_checkout

if __name__ == "__main__":
    run_from_checkout("benchmarks.figures")
