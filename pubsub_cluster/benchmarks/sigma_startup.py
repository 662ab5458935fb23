"""The released name of ``python -m benchmarks.sigma_startup``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.sigma_startup")

if __name__ == "__main__":
    raise SystemExit(main())
