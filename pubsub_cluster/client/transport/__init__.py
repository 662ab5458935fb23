"""Keeps a client connected to its cluster: sockets, retries, heartbeats and the order of notifications.

A connection can die unnoticed, and the coordinator can restart at any time. This package detects both,
reconnects, and resends unanswered requests under their original ids, so that the calls need not do so.

Start with `connection`, which makes these decisions as a state machine. `sockets` does the I/O.
"""
