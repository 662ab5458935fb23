"""Matches rules against log files, for `pubsub-cluster match`.

Start with `detector`.
"""
