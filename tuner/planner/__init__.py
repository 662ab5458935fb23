"""Chooses hash tables: the cost model and the greedy and dynamic algorithms of RR-4089.

A *way* is one part of a table's key: an attribute looked up by label (``2 * attribute``) or by cell (``2 *
attribute + 1``). *nu* is the probability that an event satisfies an access predicate. Start with `cost`, then
`greedy`.
"""
