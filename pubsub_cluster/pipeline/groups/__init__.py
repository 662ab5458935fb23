"""Computes multicast groups on Spark.

Start with `job`.
"""
