"""Validates changes of subscriptions, gives them handles and versions, and applies them to the catalogue.

The coordinator and `Engine` share this package, so that both accept and refuse the same changes. Start with
`registry`, which applies a change once it is durable, and then read `staging`, which validates it before
that. `snapshots` and `index_cache` shorten a restart.

Rules arrive as text or JSON, and not precompiled by the client. Precompiled input would still need
validation, and every client would need a compiler.
"""
