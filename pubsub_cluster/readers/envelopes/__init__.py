"""Takes events out of the envelopes in which services deliver them.

A service often wraps, encodes or batches its events, while rules name the fields of the event inside. Start
with `table`, which lists the envelopes and says how each is recognised and opened. `files` applies that table
to the blocks of a file.
"""
