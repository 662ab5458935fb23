"""Matches the subscriptions that are newer than the layout.

Start with `index`.
"""
