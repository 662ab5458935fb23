"""The released name of ``python -m benchmarks.builds``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.builds")

if __name__ == "__main__":
    raise SystemExit(main())
