"""Workloads, baselines and the benchmarks behind the documented figures.

Start with `runner`, which implements ``pubsub-cluster bench``, and `measure` for the timing method.
`reproductions` has the papers' experiments and `peers` the comparison with other libraries.
"""
