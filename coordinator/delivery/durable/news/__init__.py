"""Decides which matches are news for queues that have a ``key`` or a ``cooldown_s``.

Start at `memory`. `decision` has the rules, `pairs` the state, and `pair_log` its storage.
"""
