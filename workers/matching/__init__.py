"""Matches a batch against a layout and its delta.

Start with `engine`.
"""
