"""Measures the constants of the cost model on this machine.

Start with `measure`.
"""
