"""Subscriptions and events as values: no process, socket or shared memory.

Start with `expression`, then `reference.naive`.
"""
