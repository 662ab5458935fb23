"""The builder's view of a catalogue: clauses, predicates and candidate tables.

Start with `work`.
"""
