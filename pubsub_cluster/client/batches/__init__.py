"""Prepares batches of events for sending.

Start with `encoding`.
"""
