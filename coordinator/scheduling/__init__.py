"""Decides which worker matches which batch, and when workers and layouts are replaced.

A worker can die, or a new layout can arrive, at any point in the matching of a batch. These modules are
therefore pure state machines without sockets or clocks, whose interleavings tests can explore. They return
`instructions`, which the coordinator carries out.

Start with `scheduler`.
"""
