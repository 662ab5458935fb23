"""Gives rules the meaning that they have in Spark SQL's WHERE on the typed columns of a table.

Rules are compiled without knowing the events, so that one layout or checkpoint serves any input. Declaring
the columns in the rules' schema instead would compile every rule again for each table, and whenever a
stream's files gain a column.

Most rules mean the same on a typed table. Start with `binding`, which rewrites or refuses a rule that does
not. `suspects` finds such rules in the compiled catalogue, and `layers` compiles the rewritten rules into a
small layer above the stored rules.
"""
