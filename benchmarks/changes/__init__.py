"""Measures what it costs to change rules and to restart a cluster.

Start with `churn`, which publishes meanwhile, to show whether changes delay matching. `changers` has the
background clients that make them.
"""
