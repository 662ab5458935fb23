"""Builds layouts from the catalogue and from statistics of events.

Start with `builder`, then `process`.
"""
