"""The released name of ``python -m benchmarks.peers``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.peers.__main__")

if __name__ == "__main__":
    raise SystemExit(main())
