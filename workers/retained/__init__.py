"""The process that retains events and matches new subscriptions against them.

Start with `process`.
"""
