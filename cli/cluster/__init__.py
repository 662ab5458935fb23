"""Commands that run and administer a cluster.

Start with `start`.
"""
