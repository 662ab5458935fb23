"""Kernels that read JSON and MessagePack.

Start with `scan`.
"""
