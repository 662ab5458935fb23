"""Turns matched publications into records, and follows these until their commit.

Import from the submodules; the package exports nothing.
"""
