"""Decides which matches are news, given what is remembered of their keys. All functions are pure.

Start at `transitions`, which has the rules for one pair of a key and a subscription. `timeline` lines up a
batch's events for each pair, and `decision` applies the rules to all pairs at once. `packing` turns the
state into bytes. Before all that, `attributes` reads values from events, and `ordering` finds the late ones.
"""
