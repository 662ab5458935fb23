"""Keeps notifications on disk, in the *outbox*, until a consumer acknowledges them.

The outbox serves both named queues and durable receivers. A publisher gets its reply only after the
notifications are committed, because it could not otherwise know whether they will survive a crash. A crash
can therefore repeat a notification, but does not lose a notification whose publisher got a reply.

Start with `service`. The packages are layers, and each imports only from the packages after it in this list:
`recording`, `consuming`, `deduplication`, `routing`, `store` and `backlog`.
"""
