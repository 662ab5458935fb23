"""Gives rules the meaning that they have in Spark SQL's WHERE on the typed columns of a table.

Rules are compiled without knowing the events, so that one layout or checkpoint serves any input. Most rules
then mean the same on a typed table. `suspects` finds the others in the compiled catalogue, `binding` rewrites
or refuses each of them, and `layers` compiles the rewritten ones into a small layer above the stored rules.
"""
