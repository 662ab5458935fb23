"""Makes Spark's Python processes cheap to start and to reuse, for tests that run hundreds of tiny jobs."""

import gc
import re
import sys

# Spark puts its own archives first. Each process would compile pyspark from them, although the installed copy
# has bytecode, and each task would read their directories again, once for every package.
sys.path[:] = [one for one in sys.path if not re.search(r"/pyspark/(python/lib/.*\.zip|jars/.*\.jar)$", one)]

# The daemon forks the workers, which Spark often replaces. Each of them collects garbage after every task.
if "pyspark.daemon" in sys.orig_argv:
    import pyarrow  # noqa: F401

    if sys.orig_argv[-1] in ("pyspark.daemon", "pyspark.worker"):
        import pandas  # noqa: F401
        import pyspark.worker  # noqa: F401

        import pubsub_cluster.pipeline.matching.task  # noqa: F401
        from pubsub_cluster.workers.kernels._compiler import runs_from_cache
        from pubsub_cluster.workers.precompile import run_matching_kernels

        runs_from_cache(run_matching_kernels)
    gc.freeze()
