"""What waits in each queue, as state machines without I/O.

Import from the submodules; the package exports nothing.
"""
