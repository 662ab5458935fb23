"""The ``pipeline`` commands, which prepare data, build layouts and match events on Spark.

The jobs themselves are in `pubsub_cluster.pipeline`; these modules add options, a session and reports. Start
with `command`, which lists the commands, and then read `match`.
"""
