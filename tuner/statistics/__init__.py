"""Samples and counts events to estimate how often predicates hold.

Start with `selectivity`.
"""
