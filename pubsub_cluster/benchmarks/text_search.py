"""The released name of ``python -m benchmarks.text_search``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.text_search")

if __name__ == "__main__":
    raise SystemExit(main())
