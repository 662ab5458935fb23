"""Sockets to clients and child processes, with backpressure and the reply cache.

Start with `frontend`.
"""
