"""The released name of ``python -m benchmarks.figures``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.figures")

if __name__ == "__main__":
    raise SystemExit(main())
