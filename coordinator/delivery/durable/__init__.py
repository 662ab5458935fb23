"""Stores notifications until their receivers acknowledge them.

Start with `service`.
"""
