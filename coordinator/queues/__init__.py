"""Stores notifications in queues until they are acknowledged.

Start with `service`. Each package imports only from those after it: `recording`, `consuming`,
`deduplication`, `routing`, `store` and `backlog`.
"""
