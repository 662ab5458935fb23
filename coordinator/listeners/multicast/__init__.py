"""Sends one message to a group of listeners.

Start with `sender`.
"""
