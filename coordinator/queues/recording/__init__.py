"""Turns each matched publication into a record for the outbox, and tracks the record until it is committed.

A *record* holds the notifications of a publication for all queues, so they are stored together or not at all.
`recorder` builds an ordinary record in one step. `large_batches` builds a record in many steps if one step
would keep other clients waiting.

Start with `recorder`. Import from the submodules; the package exports nothing.
"""
