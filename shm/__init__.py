"""The data structures that a cluster's processes share, in memory and in files.

Subscriptions, the index, batches and results stay in shared memory, so that all workers use one copy and the
messages between processes stay small. Each column has one writer, and readers take no lock. Neither CPython
nor Numba has a portable release store, so messages order the processes instead: data is complete before a
message names it. "Memory contract" in ``docs/internals/architecture.md`` lists the exceptions.

Start with `segments.columns`, then read `catalogue`.
"""
