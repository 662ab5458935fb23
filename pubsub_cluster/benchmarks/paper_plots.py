"""The released name of ``python -m benchmarks.paper_plots``."""

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("benchmarks.paper_plots")

if __name__ == "__main__":
    raise SystemExit(main())
