"""Turns raw tables into validated events and subscriptions.

Start with `events`.
"""
