"""The released name of ``python -m benchmarks.http_gateway``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.http_gateway")

if __name__ == "__main__":
    raise SystemExit(main())
