"""The released name of ``python -m docgen.commands``."""

import sys

from pubsub_cluster.base.checkout import main_in_checkout

main = main_in_checkout("docgen.commands")

if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
