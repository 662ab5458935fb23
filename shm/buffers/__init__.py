"""Shared buffers for batches, results and counters.

Start with `slab`.
"""
