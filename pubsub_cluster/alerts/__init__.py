"""Decides which matches are reported, given what is remembered of their keys. Nothing here does I/O.

An *alert* is the state of one key and one subscription in one queue. Start at `transitions`, which has the
whole rule for one alert. `history` lists what a batch does to each alert, and `decision` applies the rule.

The other modules change no result. `columns` and `packing` hold many alerts, `copying` and `newcomers` decide
equal alerts once, and `at_rest` finds those that a batch cannot change. Before a decision, `attributes` and
`keys` read values from the events, and `ordering` finds the late ones.
"""
