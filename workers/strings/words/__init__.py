"""Decides words, phrases, prefixes and proximity from the numbered words of a text.

Reading order: `table`, `plan`, `search`.
"""
