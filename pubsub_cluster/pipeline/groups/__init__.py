"""Computes multicast groups on Spark: sets of owners who are interested in similar events.

The result equals that of `tuner.multicast.groups`, but executors do the work that grows with the events and
subscriptions. Start with `job`. `cells` has the executors' steps.
"""
