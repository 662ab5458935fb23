"""The interface of the papers' matchers, and the building blocks that several of them use.

The common interface lets any matcher serve as a baseline, reproduce a paper's figures, or run in a cluster
with ``start --engine``. Start with `interface`, and then read `naive`, the simplest matcher. `conjunctions`
and `dimensions` convert subscriptions and events to the numbers that the algorithms read. `papers.matchers`
lists all matchers by name.
"""
