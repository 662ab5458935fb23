"""Builds layouts (the matching index) from the catalogue and event statistics.

`statistics` estimates selectivity, `model` describes the clauses, `planner` chooses hash tables and `packing`
writes the arrays. `multicast` groups subscribers. `policy` says when to build.
Start with `builder`, then `process`.
"""
