"""The flights workload of the demo and the main-job benchmark.

Start with `dataset` (the events), then `alerts` (the subscriptions) and `stream` (publishing them).
"""
