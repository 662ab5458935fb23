"""Keeps compiled kernels on disk, and reports progress while kernels are being compiled.

Compiling takes far longer than loading machine code, so processes share a cache of the results. The progress
messages keep a first use from looking like a hang.

Start with `store`.
"""
