"""The flights demo, an ordinary client of a real cluster.

Start with `run`.
"""
