"""Gives stored notifications to consumers and receivers, and finds or erases those of an owner.

Import from the submodules; the package exports nothing.
"""
