"""Turns matches into notifications for each owner.

Start with `notifications`.
"""
