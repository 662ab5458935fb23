"""Finds the queues that take each match of a publication, and builds the rows that are stored for them.

A row is one notification: an event, an owner, and that owner's matching subscriptions. Queues that take every
match point to the same rows, so a further queue of that kind needs no further copy of the events.

Start with `intake`. Import from the submodules; the package exports nothing.
"""
