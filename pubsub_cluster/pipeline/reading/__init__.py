"""Reads rules for every job: matching, streams, ``build`` and ``prepare subscriptions``.

Every source becomes the rows that `rows` describes. Start with `sources`, which reads them into the driver,
and `frames`, which leaves large ones to executors. Both ask `kinds` what a path holds. `files` reads rule
files, and `tables` brings a user's table into the standard form.
"""
