"""Kernels that look up the dictionary code of each value.

Start with `encode`.
"""
