"""The data structures that processes share, in memory and in files.

Start with `segments.columns`, then `catalogue`.
"""
