"""Matches a batch against a layout and its delta, and keeps the subscriptions that the batch may see.

The workers, `Engine`, `SharedIndex` and the Spark jobs all match through this package, so that they find the
same matches. A layout cannot change, so it still returns rows that have been removed or have expired since
its build. `visibility` drops those rows afterwards.

Start with `engine`, then read `visible`, which runs the steps for one batch.
"""
