"""The released name of ``python -m benchmarks.first_use``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.first_use")

if __name__ == "__main__":
    raise SystemExit(main())
