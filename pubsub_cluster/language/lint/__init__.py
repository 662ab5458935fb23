"""Warnings about subscriptions that are valid but probably do not mean what their author intended.

Start with `linter`; `rules` has the checks, `unindexed` the one about speed, and `findings`
their result type.
"""
