"""Kernels that match encoded events against a layout.

Start with `match`.
"""
