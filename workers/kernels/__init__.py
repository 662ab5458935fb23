"""The Numba kernels, in the order of use: `parsing`, `encoding`, `strings`, `matching`, `delta`.

Start with `_jit` for the rules that kernels follow, then `tables` for the vocabulary of matching. Array types
come from `base.arrays`, scalar types and casts from `scalars`. Arguments that Python builds for each call
are often plain tuples, which are cheaper to create than named ones; the kernel unpacks them by name.
"""
