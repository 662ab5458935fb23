"""Baseline matchers, built from `Rules`. Start with `scan`, the simplest.

They alternate with the product in one process and are verified in every timed pass. A baseline raises
`UnsupportedWorkload` for a workload that it cannot handle.
"""
