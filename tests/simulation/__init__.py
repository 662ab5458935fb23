"""Runs the real coordinator in one process, under a seeded clock, network and disk. Start at `cluster`.

Real clients of several tenants send every declared request. The limits are tiny, so that a few events fill a
queue or evict a reply. Each seed picks some faults: lost and late replies, failed tasks and writes, restarts,
and steps of the clock. `oracle` compares the notifications with a plain model, and `accounting` requires a
named cause for each missing one. A failure prints the command that repeats its seed with a trace.

A test can use the same cluster in place of a real one. ``cluster.advance(seconds)`` lets time pass,
``cluster.workers`` and ``cluster.disk`` delay or fail work, and ``cluster.crash()`` kills the coordinator.
The clock replaces the functions of `time` for the whole process, so each test needs its own cluster, and code
must not import those functions by name.

Power loss, a nearly full disk, bound accounts and queues whose key or owners change have no model here.
"""
