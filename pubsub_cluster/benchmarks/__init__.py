"""Workloads, baselines and the benchmarks behind the documented figures.

Each benchmark is declared with `runner` and timed with `clock`. `workload_report` implements
``pubsub-cluster bench``, and `reproductions` has the papers' experiments.
"""
