"""Describes and stores *checks*: the parts of subscriptions that the index cannot decide.

Arithmetic, places and tests of an event's structure are matched in two steps. The index finds candidates by a
*necessary condition*, a simpler expression that every matching event satisfies. The check then confirms each
candidate.

`compiler.split` divides an expression in this way. Start here with `storage`, which attaches the check to the
normal form; `workers.checks` evaluates it.
"""
