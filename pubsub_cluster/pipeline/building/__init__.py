"""Builds statistics and layout folders on Spark.

Start with `job`.
"""
