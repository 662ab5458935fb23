"""Chooses hash tables: the cost model and the greedy and dynamic algorithms.

Start with `cost`, then `greedy`.
"""
