"""The released name of ``python -m benchmarks.fan_out``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.fan_out")

if __name__ == "__main__":
    raise SystemExit(main())
