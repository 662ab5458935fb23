"""The Numba kernels, in the order of use: `parsing`, `encoding`, `strings`, `matching`, `delta`.

Start with `_jit`.
"""
