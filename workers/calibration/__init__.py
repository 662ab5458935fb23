"""Measures the constants of the tuner's cost model on this machine.

Whether a hash table pays depends on what a probe costs compared with a check, and that differs between
machines. The measurements need the matching kernels, which the tuner should not have to load for them, so
they run in a short-lived process.

Start with `measure`.
"""
