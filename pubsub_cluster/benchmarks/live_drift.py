"""The released name of ``python -m benchmarks.live_drift``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.live_drift")

if __name__ == "__main__":
    raise SystemExit(main())
