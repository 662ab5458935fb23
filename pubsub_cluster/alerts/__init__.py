"""Decides which matches are reported, so that a lasting condition is not reported again with every event.

An *alert* is the remembered state of one key and one subscription in one queue. Nothing here does I/O, so the
coordinator and Spark streams can make the same decision while each stores the state in its own way.

Start with `transitions`, which has the whole rule for one alert. `history` lists what a batch does to each
alert, and `decision` applies the rule. Before a decision, `attributes` and `keys` read values from the
events, and `ordering` and `new_clocks` find the events that came late.

The other modules change no result. `columns` and `packing` hold many alerts compactly, `copying` and
`newcomers` decide equal alerts only once, and `at_rest` finds the alerts that a batch cannot change.

The rule is not compiled, because Numba would add over 100 MiB to the coordinator, and a start with an empty
kernel cache would have to wait for it.
"""
