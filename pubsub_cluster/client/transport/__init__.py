"""The connection: sockets, retries, heartbeats and the order of notifications.

Start with `connection`.
"""
