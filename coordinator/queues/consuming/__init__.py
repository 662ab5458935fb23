"""Gives stored notifications to consumers and receivers, and finds or erases an owner's notifications.

Import from the submodules; the package exports nothing.
"""
