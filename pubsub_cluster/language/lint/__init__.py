"""Refuses rules that cannot mean what was typed, and warns about those that probably do not.

Start with `linter`. `rules` checks compiled predicates, `unindexed` finds slow conditions, and `findings` has
the type of a warning. The checks of strings and of the source are in `syntax`, because its writers use them.
"""
