"""Workloads, baselines and the benchmarks behind the documented figures.

Each benchmark is declared with `runner` and timed with `clock`. `workload_report` implements
``pubsub-cluster bench``, `reproductions` has the papers' experiments and `peers` the comparison with other
libraries.
"""
