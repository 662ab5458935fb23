"""Stores notifications in queues until they are acknowledged.

Start with `service`.
"""
