"""Finds the queues that take each match of a publication, and builds their rows.

Import from the submodules; the package exports nothing.
"""
