"""Compiles expressions to normal forms over canonical predicates.

Start with `normalise`.
"""
