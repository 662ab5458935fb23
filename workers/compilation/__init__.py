"""The disk cache of compiled kernels, and progress messages while compiling.

Start with `store`.
"""
