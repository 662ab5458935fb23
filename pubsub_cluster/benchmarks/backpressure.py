"""The released name of ``python -m benchmarks.backpressure``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.backpressure")

if __name__ == "__main__":
    raise SystemExit(main())
