"""Finds Java and starts a Spark session.

Start with `session`.
"""
