"""Commands that match and explain rules without a cluster.

Start with `match`.
"""
