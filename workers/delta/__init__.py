"""Matches the *delta*: the subscriptions that are newer than the layout.

A layout is immutable and takes time to build, so the delta is what lets a change take effect at once. The
delta is a range of catalogue rows, and not a second structure that messages feed. A restarted worker
therefore only has to map the catalogue and the layout to be up to date.

Start with `index`, which chooses among the three matchers `keyed`, `direct` and `bitmaps`.
"""
