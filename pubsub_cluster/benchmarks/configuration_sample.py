"""The released name of ``python -m benchmarks.configuration_sample``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.configuration_sample")

if __name__ == "__main__":
    raise SystemExit(main())
