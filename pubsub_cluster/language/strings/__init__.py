"""String predicates in plain Python, and the literals that they require.

Start with `match`.
"""
