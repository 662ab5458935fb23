"""Kernels that search strings for many patterns at once.

Start with `bits`.
"""
