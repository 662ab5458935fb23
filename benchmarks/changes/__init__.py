"""Measures what it costs to load and change rules, to restart a cluster and to maintain its data.

Several benchmarks publish meanwhile, to show whether that work delays matching. Start with `churn`.
`changers` has the background clients that make the changes.
"""
