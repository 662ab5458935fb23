"""The *kernels*: the loops that Numba compiles, because they run for every event, value or candidate.

A kernel works on arrays that its caller owns. It does not raise, allocate or grow a buffer, but returns a
status on which the caller acts. In the order of use, the packages are `parsing`, `encoding`, `strings`,
`matching` and `delta`.

Start with `_jit` for the rules that kernels follow, then `tables` for the vocabulary of matching. Array types
come from `base.arrays`, scalar types and casts from `scalars`. Arguments that Python builds for each call
are often plain tuples, which are cheaper to create than named ones; the kernel unpacks them by name.

To add a kernel:

1. Choose a reference in plain Python, and run both on the same cases in ``tests/workers/kernels``. ``make
   kernels`` runs them interpreted and with bounds checks. Debug with ``NUMBA_DISABLE_JIT=1``.
2. Do not use Numba's ``@overload``, because the cache's digest cannot see its changes.
3. Call the kernel from `workers.matching.warm_up` with read-only arrays, which Numba types separately, and
   raise `KERNEL_COUNT` in `workers.cold_start`. If workers do not use it, call it from `workers.precompile`.

The compiler and the cache extend internal classes of Numba, so ``pyproject.toml`` admits only one minor
release. To adopt a newer one, change that range and `base.extras`, and run
``make constraints kernels-checked``.
"""
