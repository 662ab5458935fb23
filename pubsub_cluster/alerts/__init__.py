"""Decides which matches are reported, given what is remembered of their keys. All functions are pure.

Start at `transitions`, which has the rules for one alert (a key and a subscription). `timeline` lines up a
batch's events for each alert, and `decision` applies the rules to all alerts at once. `packing` turns the
state into bytes. Before all that, `attributes` reads values from events, and `ordering` finds the late ones.
"""
