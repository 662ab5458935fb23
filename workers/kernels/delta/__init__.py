"""Kernels that match the subscriptions that are not in the layout yet.

There are three methods, which trade the cost of adding a row against the cost of matching an event. `direct`
evaluates rows straight from the catalogue, `keyed` looks them up by their equalities, and `bitmaps` evaluates
them for a block of events at once. `workers.delta.index` chooses the method for each row.

Start with `direct`, the simplest.
"""
