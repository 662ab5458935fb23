"""The released name of ``python -m benchmarks.drift``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.drift")

if __name__ == "__main__":
    raise SystemExit(main())
