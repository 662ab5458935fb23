"""Defines the string predicates in plain Python, and finds the literals that a matching text must contain.

Start with `match`, which compiles a predicate to a function. `words` and `reading` define words, accents and
stems. `needles` extracts the literals, so that workers can search for all of them in one pass and skip most
full tests.
"""
