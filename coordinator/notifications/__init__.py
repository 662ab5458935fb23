"""Merges matches and turns them into notifications for each owner.

Start with `notifications`.
"""
