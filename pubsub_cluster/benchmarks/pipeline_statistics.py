"""The released name of ``python -m benchmarks.pipeline_statistics``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.pipeline_statistics")

if __name__ == "__main__":
    raise SystemExit(main())
