"""Kernels that match subscriptions outside the layout.

Start with `direct`, the simplest.
"""
