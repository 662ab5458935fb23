"""The subscription language and event model, independent of processes, sockets and shared memory.

Start with `expression`, then `reference.naive`, which implements the semantics directly. `syntax` parses
expressions, and `compiler` turns them into the normal forms of `predicate`.
"""
