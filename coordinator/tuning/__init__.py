"""Decides when to rebuild the layout or compact the catalogue, and has the tuner process do that work.

A layout is immutable, so new rules collect in the delta, removed rules leave dead rows, and the events may
drift from the sample for which the layout was planned. Matching stays correct meanwhile, but becomes slower.
A build costs CPU time too, so `rebuild_policy` says when a build is worthwhile, and `layout_builds` requests
it.

Start with `rebuild_policy`.
"""
