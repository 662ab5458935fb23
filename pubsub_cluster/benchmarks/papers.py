"""The released name of ``python -m benchmarks.papers``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.papers")

if __name__ == "__main__":
    raise SystemExit(main())
