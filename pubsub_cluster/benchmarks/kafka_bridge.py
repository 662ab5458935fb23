"""The released name of ``python -m benchmarks.kafka_bridge``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.kafka_bridge")

if __name__ == "__main__":
    raise SystemExit(main())
