"""Builds statistics and layout folders on Spark.

Start with `job`.
"""

from pubsub_cluster.pipeline.callable_module import call_through

call_through(__name__, f"{__name__}.job")
