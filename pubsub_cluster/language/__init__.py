"""Defines what subscriptions and events mean, and compiles subscriptions for the index.

The package knows nothing of processes, sockets or shared memory, so clients, clusters and Spark jobs can all
share it. Start with `expression`, the syntax tree, and then read `reference.naive`, which implements the
semantics directly.

A rule passes through four stages. `syntax` parses it, or `dialects` translates it from another system's
language. `compiler` turns the tree into a normal form of `predicate`, and `lint` looks for mistakes in the
result. `subscription` is the entrance to the parsers and the compiler.
"""
