"""The released name of ``python -m benchmarks.main_job``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.main_job")

if __name__ == "__main__":
    raise SystemExit(main())
