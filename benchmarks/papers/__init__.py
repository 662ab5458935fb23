"""Records whether the papers' claims hold, and measures the papers' systems in a real cluster.

The algorithms and experiments themselves are in `pubsub_cluster.papers`. Start with `claims`, which runs the
experiments. `systems` runs each matcher as the engine of a cluster.
"""
