"""Chooses a layout's hash tables, with the cost model and the greedy and dynamic algorithms of RR-4089.

A key with more attributes leaves fewer clauses to check. But fewer clauses can use such a key, so more tables
are needed, and each event must probe them. Finding the best selection takes exponential time, so a greedy
algorithm makes the first choice, and a dynamic algorithm adjusts it for later layouts.

A *way* is one part of a table's key: an attribute looked up by label (``2 * attribute``) or by cell (``2 *
attribute + 1``). *nu* is the probability that an event satisfies an access predicate. Start with `cost`, then
`greedy`.

The greedy algorithm runs again when most clauses are new or the events have changed much. Adjusting the old
tables would then take longer than choosing new ones, and would end with longer keys that match more slowly.
"""
