"""The *kernels*: the loops that Numba compiles, because they run for every event, value or candidate.

A kernel works on arrays that its caller owns. It does not raise, allocate or grow a buffer, but returns a
status on which the caller acts. In the order of use, the packages are `parsing`, `encoding`, `strings`,
`matching` and `delta`.

Start with `_jit` for the rules that kernels follow, then `tables` for the vocabulary of matching. Array types
come from `base.arrays`, scalar types and casts from `scalars`. Arguments that Python builds for each call
are often plain tuples, which are cheaper to create than named ones; the kernel unpacks them by name.
"""
