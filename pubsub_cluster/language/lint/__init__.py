"""Warnings about subscriptions that are valid but probably do not mean what their author intended.

Start with `linter`; `rules` has the checks of meaning, `unindexed` finds slow conditions, and `findings` has
the result type.
"""
