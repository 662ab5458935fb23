"""Finds where a string predicate holds in a text, so that a user can be shown why an event matched.

Matching only says whether a predicate holds, so highlights need this separate search. Start with `finders`,
which says what each operator marks. `offsets` maps positions back to the original text, and `passages` cuts
excerpts around them.
"""
