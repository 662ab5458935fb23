"""Refuses rules that cannot mean what was typed, and warns about those that probably do not.

Start with `linter`. `rules` checks compiled predicates, `mistakes` their strings, and `written` the source.
`unindexed` finds slow conditions, and `findings` has the type of a warning.
"""
